package workload

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"time"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// perRound returns the measured time of one round.
func (r *runner) perRound(share results.Share) time.Duration {
	return time.Duration(float64(r.cfg.Duration) * float64(share) / results.Rounds)
}

const settle = 100 * time.Millisecond // expected time to open and close the connections of a round

func (r *runner) roundTime(s *subject) (sum time.Duration) {
	for _, l := range results.ClosedLoops {
		if r.cfg.runs(l.Workload) && l.Applies(s.res) {
			sum += r.perRound(l.Share) + settle
		}
	}
	if r.cfg.runs("alone") {
		sum += r.openRoundsTime(s)
	}
	return sum
}

// openRoundsTime returns the expected time of openRounds.
func (r *runner) openRoundsTime(s *subject) time.Duration {
	d := r.perRound(results.Half) + settle
	if results.HasPlain(s.res.Backend) {
		return 2 * d
	}
	return d
}

// round runs one round of all loads on one backend. A load that has failed is not repeated. The
// outcome of a load is that of its rounds so far.
func (r *runner) round(ctx context.Context, s *subject, round int) {
	for _, l := range results.ClosedLoops {
		if out := l.Outcome(s.res); r.cfg.runs(l.Workload) && l.Applies(s.res) && out.Failure == "" {
			r.rest(ctx)
			measure(ctx, r, s, out, func() (results.Load, error) { return r.addRound(ctx, s, l, round) })
		}
	}
	if r.cfg.runs("alone") {
		o := openLoop{rate: openRate(s.res.Warmup.Value, directRate), duration: r.perRound(results.Half)}
		r.openRounds(ctx, s, s.Target, o, round, func(l *results.Latencies) *results.Outcome[results.Latency] { return &l.Direct })
	}
}

// addRound runs one round of l, and returns the result of its rounds so far.
func (r *runner) addRound(ctx context.Context, s *subject, l results.ClosedLoop, round int) (results.Load, error) {
	t, err := r.serversFor(ctx, s, l)
	if err != nil {
		return results.Load{}, err
	}
	out := l.Outcome(s.res)
	if s.tallies[out] == nil {
		s.tallies[out] = newTally()
	}
	err = r.closedRound(ctx, t, l, r.perRound(l.Share), round, s.tallies[out])
	if err == nil && t != s.Target { // measure checks only the servers of s
		err = t.Reachable(ctx)
	}
	return s.tallies[out].result(), err
}

// serversFor returns the servers on which l runs. It starts those with fsync when they are first needed.
func (r *runner) serversFor(ctx context.Context, s *subject, l results.ClosedLoop) (_ *target.Target, err error) {
	switch {
	case l.Recipe != results.WithFsync:
		return s.Target, nil
	case s.Fault == nil:
		return nil, errExternal
	case s.fsync == nil:
		s.fsync, err = r.servers.Start(ctx, s.Backend, testbed.Durable())
	}
	return s.fsync, err
}

// dropUnfinished withdraws the figures that lack a round, after a failure or an interrupt.
func (s *subject) dropUnfinished() {
	why := cmp.Or(s.res.Failure, "the run was interrupted before the last round")
	for out := range s.tallies {
		if len(out.Value.Rates) < results.Rounds {
			out.Ran, out.Skipped = false, why
		}
	}
	for out := range s.latencies {
		if len(out.Value.Medians) < results.Rounds {
			out.Ran, out.Skipped = false, why
		}
	}
}

// closedRound runs l for the time d on new connections, and adds the measurements to sum.
func (r *runner) closedRound(ctx context.Context, t *target.Target, l results.ClosedLoop, d time.Duration, round int, sum *tally) error {
	lockers, closeAll, err := r.open(ctx, t, recipes[l.Recipe], l.Lockers, round)
	if err != nil {
		return err
	}
	defer closeAll()
	return r.load(t, l, lockers, d).round(ctx, sum)
}

// load returns one round of l.
func (r *runner) load(t *target.Target, l results.ClosedLoop, lockers []lockFunc, d time.Duration) load {
	loop := load{
		contenders: l.Contenders, lockers: lockers, names: Numbered("bench", l.Names),
		warmup: min(d/20, time.Second), duration: d, opTimeout: r.callLimit,
		requests: t.Requests, servers: t.Servers,
	}
	if l.Names == results.NewNames {
		loop.names, loop.newNames = Numbered(rand.Text()[:8], l.Contenders), true
	}
	if results.Registered(t.Backend) && l.Names == 1 && l.Lockers > 1 {
		loop.mayStarve = !t.Capabilities.FIFO || l.Recipe == results.WithPolling
	}
	if l.Work > 0 {
		loop.whileHeld = func() { time.Sleep(l.Work) }
	}
	return loop
}

func (r *runner) open(ctx context.Context, t *target.Target, with recipe, n, round int) ([]lockFunc, func(), error) {
	// The lockers log in one after the other, and on etcd each login costs a bcrypt hash.
	ctx, cancel := context.WithTimeout(ctx, r.callLimit*time.Duration(max(1, n/results.HotContenders)))
	defer cancel()
	return with.open(ctx, t, t.Limit(r.cfg.TTL), n, round)
}

// The rates of the open loops, in calls per second. That at a distance is lower, because the
// proxies need CPU time too.
const (
	directRate  = 300
	distantRate = 100
)

// openRounds runs one round of o on t with the library, and one with the plain recipe if there is one.
func (r *runner) openRounds(ctx context.Context, s *subject, t *target.Target, o openLoop, round int, where func(*results.Latencies) *results.Outcome[results.Latency]) {
	one := func(with recipe, out *results.Outcome[results.Latency]) {
		if out.Failure != "" {
			return
		}
		r.rest(ctx)
		measure(ctx, r, s, out, func() (results.Latency, error) {
			l := out.Value
			lockers, closeAll, err := r.open(ctx, t, with, openLockers, round)
			if err != nil {
				return l, err
			}
			defer closeAll()
			o.lockers, o.opTimeout = lockers, r.callLimit
			calls, err := o.round(ctx)
			if err = errors.Join(err, t.Reachable(ctx)); err != nil {
				return l, err
			}
			s.latencies[out] = append(s.latencies[out], calls...)
			l.Rate, l.Members = o.rate, t.DelaysMembers
			addRound(&l, calls, s.latencies[out])
			return l, nil
		})
	}
	one(library, where(&s.res.Latency))
	if results.HasPlain(s.res.Backend) {
		one(plain, where(&s.res.Plain.Latency))
	}
}

// distances are the times that the distance workload adds to each round trip.
var distances = []struct {
	added   time.Duration
	outcome func(*results.Latencies) *results.Outcome[results.Latency]
}{
	{results.NearDelay, func(l *results.Latencies) *results.Outcome[results.Latency] { return &l.Near }},
	{results.FarDelay, func(l *results.Latencies) *results.Outcome[results.Latency] { return &l.Far }},
}

func (r *runner) distanceTime(s *subject) time.Duration {
	d := time.Duration(len(distances)*results.Rounds) * r.openRoundsTime(s)
	if !results.OnRedis(s.res.Backend) && !s.res.Given() {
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
	if why := whySkipped(err); why != "" {
		s.res.Latency.Near.Skipped, s.res.Latency.Far.Skipped = why, why
		s.res.Plain.Latency.Near.Skipped, s.res.Plain.Latency.Far.Skipped = why, why
	} else if err != nil && ctx.Err() == nil {
		r.progress.say("%s: %v", s.res.Label(), err)
		for _, d := range distances {
			d.outcome(&s.res.Latency).Set(results.Latency{}, err)
			if results.HasPlain(s.res.Backend) {
				d.outcome(&s.res.Plain.Latency).Set(results.Latency{}, err)
			}
		}
	}
}

func (r *runner) atDistances(ctx context.Context, s *subject) error {
	t, warm := s.Target, s.res.Warmup.Value
	if err := checkProxies(ctx, t); err != nil {
		return err
	}
	second := t.Cluster != nil
	if second && r.report.Setup.Published {
		r.report.Setup.LeaveOut("clusters at +1/5 ms", errNoMemberDelay.Error())
		return errNoMemberDelay
	}
	if second {
		// Proxies between the members would slow down all other loads, so this one gets a
		// cluster of its own.
		var err error
		if t, err = r.servers.Start(ctx, s.Backend, testbed.Cuttable(), testbed.QuickJIT()); err != nil {
			return err
		}
		defer func() {
			for _, member := range t.Servers {
				_ = member.Fault().Kill(ctx) // the end of the run stops it too
			}
		}()
	}
	if second || !s.res.Warmup.Ran {
		limit := r.perRound(results.Whole)
		if s.Backend == "zookeeper" {
			limit = 2 * r.cfg.Duration
		}
		var err error
		warm, err = r.warmUp(ctx, t, min(r.cfg.Warmup, limit))
		if s.res.Warmup.Value.Violations = append(s.res.Warmup.Value.Violations, warm.Violations...); err != nil {
			return err
		}
	}
	via, links := t.BehindProxies()
	defer links.Close()
	via.DelaysMembers = second
	o := openLoop{rate: openRate(warm, distantRate), duration: r.perRound(results.Half)}
	for round := range results.Rounds {
		for _, d := range distances {
			links.Set(func(p *faultproxy.Proxy) { p.Delay(d.added / 2) })
			if second {
				if err := t.Cluster.Delay(d.added / 2); err != nil {
					return err
				}
			}
			r.openRounds(ctx, s, via, o, round, d.outcome)
		}
	}
	return nil
}
