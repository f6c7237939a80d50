package main

import (
	"context"
	"errors"
	"log"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/distlock/bench/internal/workload"
	"example.com/distlock/internal/harness/testbed"
)

// A change happens to the network, the callers or the servers.
type change string

const (
	latencyUp   change = "latency-up"
	latencyDown change = "latency-down"
	jitter      change = "jitter"
	hangUps     change = "hang-ups"
	bursts      change = "bursts"
	slowHolder  change = "slow-holder"
	pause       change = "pause"
	failover    change = "failover"
	switchOff   change = "switch-off"
	fullShard   change = "full-shard"
	deadShard   change = "dead-shard"
	wideJitter  change = "wide-jitter"
	waves       change = "waves"
	cpuQuota    change = "cpu-quota"
	idle        change = "idle"
)

// stages limit the order of the changes. A deployment that has lost machines tolerates no further failure, and
// a short round trip would hide what the other changes do.
var stages = [][]change{
	{latencyUp, jitter, hangUps, slowHolder, pause, failover, wideJitter, waves, cpuQuota, idle},
	{bursts, fullShard, switchOff},
	{deadShard, latencyDown},
}

func changeNames() (names []string) {
	for _, c := range slices.Concat(stages...) {
		names = append(names, string(c))
	}
	return names
}

// A plan decides all that is drawn at random. Leaving out a change does not affect the draws for the others.
type plan struct {
	Seed    uint64
	Changes []string
	Clients int // in the row fleet
}

func (p plan) order() (all []change) {
	r := rand.New(rand.NewPCG(p.Seed, 0))
	for _, stage := range stages {
		all = append(all, shuffled(r, stage)...)
	}
	return slices.DeleteFunc(all, func(c change) bool { return !slices.Contains(p.Changes, string(c)) })
}

// source returns the source for the size and the victims of c.
func (p plan) source(c change) *rand.Rand {
	return rand.New(rand.NewPCG(p.Seed, uint64(1+slices.Index(changeNames(), string(c)))))
}

func shuffled[T any](r *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// between draws and logs the size of a change.
func between[T int | time.Duration](r *rand.Rand, what string, least, most T) T {
	size := least + (most-least)*T(r.IntN(11))/10
	log.Printf("  %s: %v", what, size)
	return size
}

// disturb makes a change to the servers of a random shard.
func (d *deployment) disturb(ctx context.Context, c change, r *rand.Rand) (incident, error) {
	in := incident{change: c, frozen: c == pause}
	shard := shuffled(r, d.running(d.shards[r.IntN(len(d.shards))]))
	leader, err := d.leader(ctx, shard)
	if err != nil {
		return in, err
	}
	another := func(list []*testbed.Server) *testbed.Server {
		return list[slices.IndexFunc(list, func(s *testbed.Server) bool { return s != leader })]
	}
	switch c {
	case pause: // too short for a failover of Redis
		length := between(r, "length", 2500*time.Millisecond, 3500*time.Millisecond)
		err = errors.Join(leader.Fault().Pause(ctx), workload.Sleep(ctx, length), leader.Fault().Resume(ctx))
	case failover:
		if d.handOver == nil {
			in.leaderless, err = d.restart(ctx, leader, shard)
		} else {
			err = d.handOver(ctx, leader, another(shard))
		}
	case fullShard:
		for _, s := range shard {
			err = errors.Join(err, s.Fault().Fill(ctx))
		}
	case deadShard:
		_, err = d.switchOff(ctx, r, shard)
	default:
		minority := []*testbed.Server{leader}
		if d.spares != nil {
			minority = append(minority, another(shuffled(r, d.spares)))
		}
		if in.frozen, err = d.switchOff(ctx, r, minority); err == nil {
			in.leaderless, err = d.awaitLeader(ctx, d.running(shard))
		}
	}
	return in, err
}

// restart stops the leader and starts it again. It returns the length of the election.
func (d *deployment) restart(ctx context.Context, leader *testbed.Server, shard []*testbed.Server) (time.Duration, error) {
	if err := leader.Fault().Stop(ctx); err != nil {
		return 0, err
	}
	restarted := make(chan error)
	go func() { restarted <- leader.Fault().Restart(ctx, true) }()
	election, err := d.awaitLeader(ctx, shard)
	return election, errors.Join(err, <-restarted)
}

// awaitLeader returns and logs how long a failover takes, since a slow one explains lost locks.
func (d *deployment) awaitLeader(ctx context.Context, survivors []*testbed.Server) (_ time.Duration, err error) {
	start := time.Now()
	if d.promote != nil {
		err = d.promote(ctx, survivors[0])
	} else {
		_, err = d.leader(ctx, survivors)
	}
	log.Printf("  waited %.1f s for the failover", time.Since(start).Seconds())
	return time.Since(start), err
}

// switchOff silences servers for good. A machine that is shut down closes its connections first, and one that
// loses power does not. The servers take turns at the two ways.
func (d *deployment) switchOff(ctx context.Context, r *rand.Rand, servers []*testbed.Server) (firstLostPower bool, err error) {
	first := r.IntN(2)
	for i, s := range servers {
		how, silence := "loses power", s.Fault().Pause
		if i%2 == first {
			how, silence = "is shut down", s.Fault().Kill
		}
		log.Printf("  %s %s", s.Addr(), how)
		d.off.Store(s.Addr(), true)
		err = errors.Join(err, silence(ctx))
	}
	return first != 0, err
}

func (d *deployment) isOff(addr string) bool {
	_, off := d.off.Load(addr)
	return off
}

func (d *deployment) running(servers []*testbed.Server) []*testbed.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s *testbed.Server) bool { return d.isOff(s.Addr()) })
}
