package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestMain(m *testing.M) {
	serveIfReplica()
	testbed.Main(m)
}

// TestContestants runs a short turn of each contestant. It fails if a lock has two holders.
func TestContestants(t *testing.T) {
	tier.Slow(t)
	servers := map[string]func(*testing.T) []*testbed.Server{
		"Redis":      func(t *testing.T) []*testbed.Server { return testbed.RedisNodes(t, 1) },
		"Redlock":    func(t *testing.T) []*testbed.Server { return testbed.RedisNodes(t, 5) },
		"etcd":       func(t *testing.T) []*testbed.Server { return testbed.Etcd(t, 1).Servers() },
		"ZooKeeper":  func(t *testing.T) []*testbed.Server { return testbed.ZooKeeper(t, 1).Servers() },
		"PostgreSQL": func(t *testing.T) []*testbed.Server { return []*testbed.Server{testbed.Postgres(t)} },
	}
	for _, b := range backends {
		if servers[b.name] == nil { // the same contestants on other servers
			continue
		}
		for _, c := range b.contestants {
			if c.name == "pglock" { // a cycle may outlast the turn; the variant without heartbeats has the same code
				continue
			}
			t.Run(b.name+"/"+c.name, func(t *testing.T) {
				w := workload{goroutines: 4, clients: 2, names: 1}
				if !c.waits {
					w.names = 4
				}
				turn, err := runTurn(t.Context(), c, w, servers[b.name](t), 100*time.Millisecond, "")
				if err != nil {
					t.Fatal(err)
				}
				if turn.cycles <= 0 || turn.p99 <= 0 || turn.clientCPU <= 0 {
					t.Errorf("%+v", turn)
				}
			})
		}
	}
}

// TestRawExcludes covers the contestants that cannot wait.
func TestRawExcludes(t *testing.T) {
	for _, test := range []struct {
		name   string
		open   func([]string, workload) (*client, error)
		server *testbed.Server
	}{
		{"Redis", rawRedis, testbed.Redis(t)},
		{"etcd", rawEtcd, testbed.Etcd(t, 1).Servers()[0]},
	} {
		t.Run(test.name, func(t *testing.T) {
			c, err := test.open([]string{test.server.Addr()}, alone)
			if err != nil {
				t.Fatal(err)
			}
			defer c.close()
			name := testbed.Name(t)
			first, _ := c.mutex(name)
			second, _ := c.mutex(name)
			if err := first.lock(t.Context()); err != nil {
				t.Fatal(err)
			}
			if second.lock(t.Context()) == nil {
				t.Error("two holders at once")
			}
			if err := first.unlock(t.Context()); err != nil {
				t.Error(err)
			}
			if err := second.lock(t.Context()); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestOverlapIsAnError(t *testing.T) {
	nothing := func(context.Context) error { return nil }
	broken := contestant{name: "broken", open: func([]string, workload) (*client, error) {
		return &client{
			mutex: func(string) (mutex, error) { return mutex{nothing, nothing}, nil },
			close: func() error { return nil },
		}, nil
	}}
	_, err := runTurn(t.Context(), broken, goroutines, nil, time.Second, "")
	if !errors.Is(err, exclusion.ErrTwoHolders) {
		t.Error(err)
	}
}

func TestTurnOutlastsASlowCycle(t *testing.T) {
	wait := func(context.Context) error { time.Sleep(50 * ms); return nil }
	slow := contestant{name: "slow", open: func([]string, workload) (*client, error) {
		return &client{
			mutex: func(string) (mutex, error) { return mutex{wait, wait}, nil },
			close: func() error { return nil },
		}, nil
	}}
	if turn, err := runTurn(t.Context(), slow, alone, nil, ms, ""); err != nil || turn.cycles <= 0 || turn.p99 < 50*ms {
		t.Errorf("%+v, %v", turn, err)
	}
}

func TestFleetLocksEachNameOnce(t *testing.T) {
	var locked sync.Map
	once := contestant{name: "once", open: func([]string, workload) (*client, error) {
		return &client{
			mutex: func(name string) (mutex, error) {
				return mutex{
					lock: func(context.Context) error {
						if _, again := locked.LoadOrStore(name, true); again {
							return errors.New("locked again: " + name)
						}
						return nil
					},
					unlock: func(context.Context) error { time.Sleep(ms); return nil },
				}, nil
			},
			close: func() error { return nil },
		}, nil
	}}
	for range 2 {
		if turn, err := runTurn(t.Context(), once, fleet, nil, 100*ms, ""); err != nil || turn.allocs < 1 {
			t.Fatalf("%+v, %v", turn, err)
		}
	}
}

func TestService(t *testing.T) {
	tier.Slow(t)
	s := testbed.Redis(t, testbed.Own())
	run := func(contestant string) (turn, error) {
		return runService(t.Context(), order{Backend: "Redis", Contestant: contestant, Rate: 100}, []*testbed.Server{s}, 300*ms)
	}
	if turn, err := run(distlockName); err != nil || turn.cycles <= 0 || turn.clientCPU <= 0 || turn.p50 <= 0 {
		t.Errorf("%+v, %v", turn, err)
	}

	c := newRedis(s.Addr())
	defer c.Close()
	if err := c.ConfigSet(t.Context(), "maxmemory", "1").Err(); err != nil {
		t.Fatal(err)
	}
	if turn, err := run(rawName); err == nil {
		t.Errorf("calls that the server has refused have the result %+v", turn)
	}
}

func TestLatencyLeavesOutTheWork(t *testing.T) {
	c, _ := noLock.open(nil, service)
	began := time.Now()
	latency, err := (&handler{client: c}).call("n")
	if took := time.Since(began); err != nil || took-latency < serviceWork {
		t.Errorf("a call that has taken %v has a latency of %v: %v", took, latency, err)
	}
}

func TestRenderService(t *testing.T) {
	costs := func(client, server time.Duration) []turn {
		return []turn{{clientCPU: client, serverCPU: server, p50: client}}
	}
	text := render([]result{{backend: "Redis", row: serviceRow(service, goal{cpu: 1.15}), scores: []*score{
		{contestant: rawName, turns: costs(ms, ms)},
		{contestant: "lean client", turns: costs(ms, 5*ms)},
		{contestant: "cheap", turns: costs(3*ms, 2*ms)},
		{contestant: "broken", err: errors.New("failed")},
		{contestant: distlockName, turns: costs(4*ms, 2*ms)},
		{contestant: noLockName, turns: costs(ms, 0)},
	}}})
	const want = "| Redis, service | cheap         | 5,000 µs | 6,000 µs   | 3,000 µs    | 4,000 µs   | 1.20  | ≤ 1.15 | no      |"
	if !strings.Contains(text, want) {
		t.Errorf("missing %q in:\n%s", want, text)
	}
}

func TestServiceWithoutServerCPU(t *testing.T) {
	text := render([]result{{backend: "Redis", row: serviceRow(service, goal{cpu: 1.15}), scores: []*score{
		{contestant: "other", turns: []turn{{clientCPU: 2 * ms, p50: ms}}},
		{contestant: distlockName, turns: []turn{{clientCPU: ms, p50: ms}}},
	}}})
	if strings.Contains(text, " 0 µs") || strings.Contains(text, "0.50") || strings.Contains(text, "yes") || !strings.Contains(text, "cannot be read") {
		t.Error(text)
	}
}

func TestPriceOfFairness(t *testing.T) {
	text := render([]result{{workload: clients, scores: []*score{
		{contestant: "other", turns: []turn{{cycles: 800, passed: 0.07}}},
		{contestant: unfairName, turns: []turn{{cycles: 1000}}},
		{contestant: distlockName, turns: []turn{{cycles: 600}}},
	}}})
	for _, want := range []string{"makes 40 % fewer", "| 800 other", "0.75 × other", "| 7 %"} {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in:\n%s", want, text)
		}
	}
}

func TestLowestP99(t *testing.T) {
	for slower, want := range map[time.Duration]string{ms: "no", 3 * ms: "yes"} {
		cells := result{row: withWork, scores: []*score{
			{contestant: "fastest", turns: []turn{{cycles: 500, p99: 9 * ms}}},
			{contestant: "slower", turns: []turn{{cycles: 400, p99: slower}}},
			{contestant: distlockName, turns: []turn{{cycles: 600, p99: 2 * ms}}},
		}}.summary()
		if cells[len(cells)-1] != want {
			t.Errorf("a slower library has a p99 of %v: %q, want %s", slower, cells, want)
		}
	}
}

func TestRender(t *testing.T) {
	turns := func(cycles ...float64) (all []turn) {
		for _, c := range cycles {
			all = append(all, turn{cycles: c, p99: 2 * ms})
		}
		return all
	}
	text := render([]result{{
		backend: "Redis",
		row:     row{"64 names", names64, goal{times: 1.2}},
		scores: []*score{
			{contestant: rawName, turns: turns(1000, 2000, 3000)},
			{contestant: "other", turns: turns(1500, 2500, 9000)},
			{contestant: "broken", err: errors.New("failed")},
			{contestant: distlockName, turns: turns(3000, 3000, 9000)},
		},
	}})
	for _, want := range []string{
		"| Redis, 64 names | 2,000 | 2,500 other | 3,000    | 2.0 ms   | 2.0 ms | 1.20 × other | ≥ 1.2 × best | yes     |",
		"| Redis, 64 names | other      | 2,500   | 2.0 ms | –          | –          | 1.20 (1.00–2.00)         |",
		"| Redis, 64 names | broken     | failed  |",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("missing %q in:\n%s", want, text)
		}
	}
}
