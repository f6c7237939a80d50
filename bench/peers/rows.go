package main

import (
	"context"
	"time"

	"example.com/distlock/internal/testbed"
)

// A backend is a kind of server, the libraries that keep locks on it, and their workloads.
type backend struct {
	name        string
	start       func(context.Context, *testbed.Bed) ([]*testbed.Server, error)
	contestants []contestant
	rows        []row
}

// A workload is a number of goroutines that lock and unlock in a loop. They share the
// clients and the names evenly.
type workload struct {
	goroutines, clients, names int
	handOff                    bool // distlock uses WithHandOff
}

// contended reports whether goroutines share a name.
func (w workload) contended() bool { return w.names < w.goroutines }

var (
	alone      = workload{goroutines: 1, clients: 1, names: 1}
	names64    = workload{goroutines: 64, clients: 1, names: 64}
	names512   = workload{goroutines: 512, clients: 1, names: 512}
	goroutines = workload{goroutines: 32, clients: 1, names: 1}
	handOff    = workload{goroutines: 32, clients: 1, names: 1, handOff: true}
	clients    = workload{goroutines: 8, clients: 8, names: 1}
)

type row struct {
	name string
	workload
	goal goal
}

// A goal says how many times faster than a contestant distlock should be.
type goal struct {
	times float64       // 0 means no goal
	than  string        // a contestant; "" means the fastest
	p99   time.Duration // longest wait for the lock; 0 means no limit
}

const ms = time.Millisecond

var backends = []backend{
	{
		name:        "Redis",
		start:       redisNodes(1),
		contestants: redisContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 1.0, than: "redislock"}},
			{"64 names", names64, goal{times: 1.2}},
			{"512 names", names512, goal{times: 1.0}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{times: 5, p99: 5 * ms}},
			{"1 name, 8 clients", clients, goal{times: 1.0, p99: 5 * ms}},
		},
	},
	{
		name:        "Redlock",
		start:       redisNodes(5),
		contestants: redlockContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 1.2}},
			{"64 names", names64, goal{times: 1.5}},
			{"512 names", names512, goal{times: 1.5}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{}},
			{"1 name, 8 clients", clients, goal{times: 1.0, p99: 20 * ms}},
		},
	},
	{
		name: "etcd",
		start: func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
			return members(bed.Etcd(ctx, 3, testbed.Durable()))
		},
		contestants: etcdContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 1.0, than: "concurrency"}},
			{"64 names", names64, goal{times: 1.0, than: "raw"}},
			{"512 names", names512, goal{times: 1.0, than: "raw"}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{times: 10}},
			{"1 name, 8 clients", clients, goal{times: 8}},
		},
	},
	{
		name: "ZooKeeper",
		start: func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
			return members(bed.ZooKeeper(ctx, 3, testbed.Durable()))
		},
		contestants: zookeeperContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 1.0}},
			{"64 names", names64, goal{times: 1.1}},
			{"512 names", names512, goal{times: 1.1}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{times: 5}},
			{"1 name, 8 clients", clients, goal{times: 1.2}},
		},
	},
}

func redisNodes(n int) func(context.Context, *testbed.Bed) ([]*testbed.Server, error) {
	return func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
		return bed.RedisNodes(ctx, n)
	}
}

func members(c *testbed.Cluster, err error) ([]*testbed.Server, error) {
	if err != nil {
		return nil, err
	}
	return c.Servers(), nil
}
