package bench

import (
	"cmp"
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// rounds is the number of times that each load is repeated. The rounds of a load are spread over
// the run, so that a slow minute of the machine shows as spread and favours no backend. There are
// as many as a cluster has members; see recipe.open.
const rounds = 3

// A closedLoop is a load that Run measures.
type closedLoop struct {
	workload, name             string
	recipe                     recipe
	contenders, lockers, names int
	main                       bool // takes Config.Duration, and not half of it
	outcome                    func(*Result) *Outcome[Load]
}

var closedLoops = []closedLoop{
	{"alone", "uncontended lock", library, 1, 1, 1, true, func(r *Result) *Outcome[Load] { return &r.Alone }},
	{"alone", "uncontended lock, plain recipe", plain, 1, 1, 1, false, func(r *Result) *Outcome[Load] { return &r.Plain.Alone }},
	{"callers", "8 locks", library, fewContenders, 1, fewContenders, false, func(r *Result) *Outcome[Load] { return &r.Few }},
	{"callers", "8 locks, plain recipe", plain, fewContenders, 1, fewContenders, false, func(r *Result) *Outcome[Load] { return &r.Plain.Few }},
	{"many", "many locks", library, manyContenders, 1, manyContenders, true, func(r *Result) *Outcome[Load] { return &r.Many }},
	{"many", "many locks, plain recipe", plain, manyContenders, 1, manyContenders, false, func(r *Result) *Outcome[Load] { return &r.Plain.Many }},
	{"callers", "256 locks", library, mostContenders, 1, mostContenders, true, func(r *Result) *Outcome[Load] { return &r.Most }},
	{"callers", "256 locks, plain recipe", plain, mostContenders, 1, mostContenders, true, func(r *Result) *Outcome[Load] { return &r.Plain.Most }},
	{"callers", "reads", reading, manyContenders, 1, manyContenders, false, func(r *Result) *Outcome[Load] { return &r.Reads }},
	{"hot", "contended lock", library, hotContenders, hotContenders, 1, true, func(r *Result) *Outcome[Load] { return &r.Hot }},
	{"hot", "contended lock, polling", polling, hotContenders, hotContenders, 1, false, func(r *Result) *Outcome[Load] { return &r.Polling }},
	{"hot", "contended lock, plain recipe", plain, hotContenders, hotContenders, 1, false, func(r *Result) *Outcome[Load] { return &r.Plain.Hot }},
	{"local", "contended lock, one client", library, hotContenders, 1, 1, true, func(r *Result) *Outcome[Load] { return &r.Local }},
}

// applies reports whether l can run on a backend.
func (l closedLoop) applies(r *Result) bool {
	switch out := l.outcome(r); {
	case out == &r.Polling:
		return r.Backend != "redlock" && r.Backend != "memory" // Redlock does not claim FIFO
	case r.Backend == "memory": // it has no plain recipe
		return out == &r.Alone || out == &r.Few || out == &r.Many || out == &r.Most || out == &r.Hot || out == &r.Local
	}
	return true
}

// perRound returns the measured time of one round.
func (r *runner) perRound(main bool) time.Duration {
	if main {
		return r.cfg.Duration / rounds
	}
	return r.cfg.Duration / rounds / 2
}

const settle = 100 * time.Millisecond // expected time to open and close the connections of a round

func (r *runner) roundTime(s *subject) (sum time.Duration) {
	for _, l := range closedLoops {
		if r.cfg.runs(l.workload) && l.applies(s.res) {
			sum += r.perRound(l.main) + settle
		}
	}
	if r.cfg.runs("alone") {
		sum += 2 * (r.perRound(true) + settle)
	}
	return sum
}

// round runs one round of all loads on one backend. A load that has failed is not repeated. The
// outcome of a load is that of its rounds so far.
func (r *runner) round(ctx context.Context, s *subject, round int) {
	for _, l := range closedLoops {
		out := l.outcome(s.res)
		if !r.cfg.runs(l.workload) || !l.applies(s.res) || out.Failure != "" {
			continue
		}
		measure(ctx, r, s, out, func() (Load, error) {
			if s.tallies[out] == nil {
				s.tallies[out] = newTally()
			}
			err := r.closedRound(ctx, s.target, l, r.perRound(l.main), round, s.tallies[out])
			return s.tallies[out].result(), err
		})
	}
	if r.cfg.runs("alone") {
		o := openLoop{rate: s.res.Warmup.Value.openRate(directRate), duration: r.perRound(true)}
		r.openRounds(ctx, s, s.target, o, round, func(l *Latencies) *Outcome[Latency] { return &l.Direct })
	}
}

// dropUnfinished withdraws the figures that lack a round, after a failure or an interrupt.
func (s *subject) dropUnfinished() {
	why := cmp.Or(s.res.Failure, "the run was interrupted before the last round")
	for out := range s.tallies {
		if len(out.Value.Rates) < rounds {
			out.Ran, out.Skipped = false, why
		}
	}
	for out := range s.latencies {
		if len(out.Value.Medians) < rounds {
			out.Ran, out.Skipped = false, why
		}
	}
}

// closedRound runs l for the time d on new connections, and adds the measurements to sum.
func (r *runner) closedRound(ctx context.Context, t *target, l closedLoop, d time.Duration, round int, sum *tally) error {
	lockers, closeAll, err := r.open(ctx, t, l.recipe, l.lockers, round)
	if err != nil {
		return err
	}
	defer closeAll()
	return load{
		contenders: l.contenders, lockers: lockers, names: numbered("bench", l.names),
		warmup: min(d/20, time.Second), duration: d, opTimeout: r.cfg.callLimit,
		requests: t.requests, servers: t.servers,
	}.round(ctx, sum)
}

func (r *runner) open(ctx context.Context, t *target, with recipe, n, round int) ([]lockFunc, func(), error) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.callLimit)
	defer cancel()
	return with.open(ctx, t, t.limit(r.cfg.TTL), n, round)
}

// The rates of the open loops, in calls per second. That at a distance is lower, because the
// proxies need CPU time too.
const (
	directRate  = 300
	distantRate = 100
)

// openRounds runs one round of o on t with the library, and one with the plain recipe.
func (r *runner) openRounds(ctx context.Context, s *subject, t *target, o openLoop, round int, where func(*Latencies) *Outcome[Latency]) {
	one := func(with recipe, out *Outcome[Latency]) {
		if out.Failure != "" {
			return
		}
		measure(ctx, r, s, out, func() (Latency, error) {
			l := out.Value
			lockers, closeAll, err := r.open(ctx, t, with, openLockers, round)
			if err != nil {
				return l, err
			}
			defer closeAll()
			o.lockers, o.opTimeout = lockers, r.cfg.callLimit
			calls, err := o.round(ctx)
			if err = errors.Join(err, t.reachable(ctx)); err != nil {
				return l, err
			}
			s.latencies[out] = append(s.latencies[out], calls...)
			l.Rate, l.Members = o.rate, t.delaysMembers
			l.addRound(calls, s.latencies[out])
			return l, nil
		})
	}
	one(library, where(&s.res.Latency))
	if s.res.Backend != "memory" {
		one(plain, where(&s.res.Plain.Latency))
	}
}

// distances are the times that the distance workload adds to each round trip.
var distances = []struct {
	added   time.Duration
	outcome func(*Latencies) *Outcome[Latency]
}{
	{time.Millisecond, func(l *Latencies) *Outcome[Latency] { return &l.Near }},
	{5 * time.Millisecond, func(l *Latencies) *Outcome[Latency] { return &l.Far }},
}

func (r *runner) distanceTime(s *subject) time.Duration {
	d := 2 * time.Duration(len(distances)*rounds) * (r.perRound(false) + settle)
	if !onRedis(s.res.Backend) && !s.res.given() {
		d += expected[s.res.Backend].start + min(r.cfg.Warmup, 3*time.Second)
	}
	return d
}

// distance measures latency through proxies that delay all data.
func (r *runner) distance(ctx context.Context, s *subject) {
	if s.res.Backend == "memory" || !r.responding(ctx, s) {
		return
	}
	err := r.atDistances(ctx, s)
	if err != nil && ctx.Err() == nil {
		r.progress.say("%s: %v", s.res.label(), err)
		for _, d := range distances {
			d.outcome(&s.res.Latency).set(Latency{}, err)
			d.outcome(&s.res.Plain.Latency).set(Latency{}, err)
		}
	}
}

func (r *runner) atDistances(ctx context.Context, s *subject) error {
	t, warm := s.target, s.res.Warmup.Value
	second := t.cluster != nil
	if second {
		// Proxies between the members would slow down all other loads, so this one gets a
		// cluster of its own.
		var err error
		if t, err = r.servers.start(ctx, s.backend, testbed.Cuttable(), testbed.QuickJIT()); err != nil {
			return err
		}
		defer func() {
			for _, member := range t.servers {
				_ = member.Fault().Kill(ctx) // the end of the run stops it too
			}
		}()
	}
	if second || !s.res.Warmup.Ran {
		limit := r.perRound(true)
		if s.backend == "zookeeper" {
			limit = 2 * r.cfg.Duration
		}
		var err error
		warm, err = r.warmUp(ctx, t, min(r.cfg.Warmup, limit))
		if s.res.Warmup.Value.Violations = append(s.res.Warmup.Value.Violations, warm.Violations...); err != nil {
			return err
		}
	}
	via, links := t.behindProxies()
	defer links.close()
	via.delaysMembers = second
	o := openLoop{rate: warm.openRate(distantRate), duration: r.perRound(false)}
	for round := range rounds {
		for _, d := range distances {
			links.set(func(p *faultproxy.Proxy) { p.Delay(d.added / 2) })
			if second {
				if err := t.cluster.Delay(d.added / 2); err != nil {
					return err
				}
			}
			r.openRounds(ctx, s, via, o, round, d.outcome)
		}
	}
	return nil
}
