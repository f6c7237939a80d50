package main

import (
	"context"
	"errors"
	"flag"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/faultproxy"
)

func TestJudging(t *testing.T) {
	least, most := atLeastPercent("", "", 99), atMost("", "", 3, times)
	for _, tt := range []struct {
		goal  goal
		value float64
		want  string
	}{
		{least, 99, "99 %"},
		{least, 98.99, "98.9 % **missed**"},
		{least, math.NaN(), "NaN % **missed**"},
		{most, 3, "3×"},
		{most, 3.01, "3.1× **missed**"},
		{most, math.NaN(), "NaN× **missed**"},
	} {
		c := column{"redis", []figure{{goal: tt.goal, value: tt.value}}}
		got, err := c.cell(tt.goal), table{c}.misses()
		if got != tt.want || (err != nil) != strings.Contains(tt.want, "missed") {
			t.Errorf("%v against %v: got %q and error %v, want %q", tt.value, tt.goal, got, err, tt.want)
		}
	}
}

func TestTableWithAMissingFigure(t *testing.T) {
	f := figure{goal: atMost("readers", "CPU", 12, times), value: 10, detail: "1 s"}
	const want = `| load    | result | goal  | Redlock | etcd      |
|---------|--------|-------|---------|-----------|
| readers | CPU    | ≤ 12× | –       | 10× (1 s) |
`
	if got := (table{{"redlock", nil}, {"etcd", []figure{f}}}).markdown(); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestRecoveryCountsCallsByTheirStart(t *testing.T) {
	all := outcomes{{4 * time.Second, 2 * time.Second, "early"}, {5 * time.Second, 0, ""}, {8 * time.Second, time.Minute, "late"}}
	if f := recovery("", all, 2*time.Second); f.value != 50 || f.cause != "late" {
		t.Errorf("got %v %% with cause %q, want 50 %% and the late error", f.value, f.cause)
	}
	if recovery("", nil, 0).met() {
		t.Error("the goal is met without a call")
	}
}

func TestStreamDoesNotWaitForSlowCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all, err := stream(t.Context(), 100, time.Second, func(context.Context) error {
			time.Sleep(5 * time.Second)
			return errors.New("slow")
		})
		if n := all.failed(); err != nil || n < 99 || n > 101 || all[0].took != 5*time.Second || all.firstError() != "slow" {
			t.Errorf("%d calls failed with %q after %v, error %v; want 100 slow ones", n, all.firstError(), all[0].took, err)
		}
	})
}

func TestSeedDecidesTheOrder(t *testing.T) {
	all := plan{Seed: 1, Changes: changeNames()}.order()
	if other := (plan{Seed: 2, Changes: changeNames()}).order(); len(all) != len(changeNames()) || slices.Equal(all, other) {
		t.Errorf("two seeds give %v and %v", all, other)
	}
	want := slices.DeleteFunc(all, func(c change) bool { return c == latencyUp })
	if got := (plan{Seed: 1, Changes: changeNames()[1:]}).order(); !slices.Equal(got, want) {
		t.Errorf("without %s: got %v, want %v", latencyUp, got, want)
	}
}

func TestClientIsJudgedByThePlainRecipe(t *testing.T) {
	failing := func(n int) outcomes {
		return append(make(outcomes, 100-n), slices.Repeat(outcomes{{err: "failed"}}, n)...)
	}
	for _, tt := range []struct {
		ours, plain int
		passes      bool
	}{{34, 33, true}, {35, 33, false}, {0, 33, true}, {50, 50, true}, {75, 75, false}, {2, 75, false}, {1, 75, true}} {
		if f := excessFailures("", failing(tt.ours), failing(tt.plain), 25); f.met() != tt.passes {
			t.Errorf("%+v: got %v %%", tt, f.value)
		}
	}
}

func TestLateGrantFailsAndIsReleased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, took := range []time.Duration{maxWait - 1, maxWait + 1} {
			released := false
			err := lockFunc(func(context.Context, string) (func(context.Context) error, error) {
				time.Sleep(took)
				return func(ctx context.Context) error {
					time.Sleep(took)
					released = ctx.Err() == nil
					return nil
				}, nil
			}).cycle(t.Context(), "name")
			if (err != nil) != (took > maxWait) || !released {
				t.Errorf("grant after %v: got error %v, released: %v", took, err, released)
			}
		}
	})
}

func TestConditionsEndAfterTheirComparison(t *testing.T) {
	for _, c := range []change{wideJitter, waves, cpuQuota} {
		synctest.Test(t, func(t *testing.T) {
			s := &service{target: target.InMemory(), network: faultproxy.NewDialer(), delay: time.Millisecond}
			var err error
			if s.client, err = s.target.Dial(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer s.client.Close()
			s.plain = func(context.Context, string) (func(context.Context) error, error) {
				if f := s.network.Faults(); f.RequestsCut || f.Delay > s.delay {
					return nil, errors.New("slow")
				}
				return func(context.Context) error { return nil }, nil
			}
			if figures, err := s.undergo(t.Context(), c, plan{}.source(c)); err != nil || figures[0].detail == "" {
				t.Errorf("%s: got %+v and error %v, want slow calls in the comparison", c, figures, err)
			}
			if got := s.network.Faults(); got != (faultproxy.Faults{Delay: s.delay}) {
				t.Errorf("%s leaves %+v, want only the earlier delay", c, got)
			}
		})
	}
}

func TestAllowedLoad(t *testing.T) {
	if !againstQuiet("", "", 900, 100, usual.requests, 200).met() || againstQuiet("", "", 901, 100, usual.requests, 200).met() {
		t.Error("a quiet minute of 100 does not allow exactly 900")
	}
}

// These are the limits that docs/internals/testing.md#loads states for three servers.
func TestAllowances(t *testing.T) {
	for name, tt := range map[string]struct{ got, want demand }{
		"Sentinel, failover":       {sentinelAllowance(3, incident{change: failover}), demand{3, 6, 6, 0}},
		"Sentinel, pause":          {sentinelAllowance(3, incident{change: pause}), demand{3, 6, 6, 0}},
		"Sentinel, switch-off":     {sentinelAllowance(3, incident{change: switchOff}), demand{3, 11, 11, 0}},
		"ZooKeeper, pause":         {zooKeeperAllowance(3, incident{change: pause}), usual},
		"ZooKeeper, failover":      {zooKeeperAllowance(3, incident{failover, time.Second, false}), demand{3, 3, 6, 3}},
		"ZooKeeper, loss of power": {zooKeeperAllowance(3, incident{switchOff, 9 * time.Second, true}), demand{3, 3, 10, 0}},
		"PostgreSQL":               {postgresAllowance(2), demand{3, 6, 6, 0}},
		"etcd, failover":           {etcdAllowance(3, incident{change: failover}), demand{3, 3, 7, 0}},
		"etcd, switch-off":         {etcdAllowance(3, incident{change: switchOff}), usual},
	} {
		if tt.got != tt.want {
			t.Errorf("%s: got %+v, want %+v", name, tt.got, tt.want)
		}
	}
}

func TestSubsetFlag(t *testing.T) {
	var flags flag.FlagSet
	list := []string{"a", "b", "c"}
	subsetFlag(&flags, "rows", &list)
	for _, bad := range []string{"", "d", " ,"} {
		if flags.Set("rows", bad) == nil {
			t.Errorf("%q was accepted", bad)
		}
	}
	if err := flags.Set("rows", "A, c,"); err != nil || !slices.Equal(list, []string{"a", "c"}) {
		t.Errorf("got %v, %v; want [a c]", list, err)
	}
}
