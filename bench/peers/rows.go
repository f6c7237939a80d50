package main

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// A backend is a kind of server, the libraries that keep locks on it, and their workloads.
type backend struct {
	name        string
	start       func(context.Context, *testbed.Bed) ([]*testbed.Server, error)
	contestants []contestant
	rows        []row
}

// A workload is a number of goroutines that lock and unlock in a loop. They share the
// clients and the names evenly. If it has a rate, it is a service instead; see service.go.
type workload struct {
	rate                       float64 // calls per second in each replica
	goroutines, clients, names int
	newNames                   bool          // a goroutine locks a name only once, and then takes one that the server has never seen
	handOff                    bool          // distlock uses WithHandOff
	work                       time.Duration // a goroutine waits so long with the lock, and then without it
	practice                   time.Duration // length of a first turn of each contestant, which does not count
}

func (w workload) isService() bool { return w.rate > 0 }

// contended reports whether goroutines share a name.
func (w workload) contended() bool { return w.names < w.goroutines }

var (
	alone       = workload{goroutines: 1, clients: 1, names: 1}
	names64     = workload{goroutines: 64, clients: 1, names: 64}
	names512    = workload{goroutines: 512, clients: 1, names: 512}
	goroutines  = workload{goroutines: 32, clients: 1, names: 1}
	handOff     = workload{goroutines: 32, clients: 1, names: 1, handOff: true}
	clients     = workload{goroutines: 8, clients: 8, names: 1}
	working     = workload{goroutines: 8, clients: 8, names: 1, work: ms}
	fleet       = workload{goroutines: 32, clients: 16, names: 32, newNames: true}
	service     = workload{rate: 100}
	busyService = workload{rate: 500}
	// Java compiles a server's code only after it has run for a while.
	names512Warm = workload{goroutines: 512, clients: 1, names: 512, practice: 15 * time.Second}
	serviceWarm  = workload{rate: 100, practice: 15 * time.Second}
)

type row struct {
	name string
	workload
	goal goal
}

// A goal says how many times faster than a contestant distlock should be.
type goal struct {
	times float64       // 0 means no goal
	than  string        // a contestant; "" means the fastest other library
	p99   time.Duration // longest wait for the lock; 0 means no limit

	lowestP99 bool    // no other library has a lower p99
	cpu       float64 // only for a service: the largest CPU time, as a multiple of the cheapest other library's
}

const ms = time.Millisecond

var withWork = row{"1 name, 8 clients, 1 ms of work and 1 ms of pause", working, goal{times: 1.0, lowestP99: true}}

// serviceRow is the last row of its backend, since some libraries leave something behind for each name.
func serviceRow(w workload, g goal) row { return row{"service", w, g} }

var backends = []backend{
	{
		name:        "Redis",
		start:       redisNodes(1),
		contestants: redisContestants,
		rows: []row{
			{"1 goroutine", alone, goal{}},
			{"64 names", names64, goal{times: 1.3, than: "rueidislock"}},
			{"512 names", names512, goal{times: 1.3, than: "rueidislock"}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{times: 5, p99: 5 * ms}},
			{"1 name, 8 clients", clients, goal{times: 1.0, p99: 5 * ms}},
			withWork,
			serviceRow(busyService, goal{cpu: 1.15}),
		},
	},
	{
		name:        "Redis Cluster",
		start:       startCluster,
		contestants: clusterContestants,
		rows: []row{
			{"512 names", names512, goal{times: 1.0, than: "rueidislock"}},
			serviceRow(busyService, goal{}),
		},
	},
	{
		name:        "Redlock",
		start:       redisNodes(5),
		contestants: redlockContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 0.88}},
			{"64 names", names64, goal{times: 2}},
			{"512 names", names512, goal{times: 2}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{}},
			{"1 name, 8 clients", clients, goal{times: 0.8, p99: 20 * ms}},
			withWork,
			serviceRow(service, goal{cpu: 1.35}),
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
			withWork,
			serviceRow(service, goal{cpu: 1.05}),
		},
	},
	{
		name: "etcd with one member",
		start: func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
			return members(bed.Etcd(ctx, 1, testbed.Durable()))
		},
		contestants: etcdContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 0.97, than: "concurrency"}},
			serviceRow(service, goal{cpu: 1.05}),
		},
	},
	{
		name: "ZooKeeper",
		start: func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
			return members(bed.ZooKeeper(ctx, 3, testbed.Durable()))
		},
		contestants: zookeeperContestants,
		rows: []row{
			{"512 names", names512Warm, goal{times: 2}}, // first, since it warms the servers for all rows
			{"64 names", names64, goal{times: 2}},
			{"1 goroutine", alone, goal{times: 1.0}},
			{"1 name, 32 goroutines", goroutines, goal{}},
			{"1 name, 32 goroutines, hand-off", handOff, goal{times: 5}},
			{"1 name, 8 clients", clients, goal{times: 1.2}},
			withWork,
			serviceRow(serviceWarm, goal{cpu: 0.8}),
		},
	},
	{
		name: "PostgreSQL",
		start: func(ctx context.Context, bed *testbed.Bed) ([]*testbed.Server, error) {
			s, err := bed.Postgres(ctx, testbed.Durable())
			return []*testbed.Server{s}, err
		},
		contestants: postgresContestants,
		rows: []row{
			{"1 goroutine", alone, goal{times: 1.0, than: "pglock, no heartbeat"}},
			{"fleet of 16 clients", fleet, goal{times: 1.0, than: "pglock, no heartbeat"}},
		},
	},
}

// field returns the contestants of b that run the workload w.
func (b backend) field(w workload) []contestant {
	return slices.DeleteFunc(append(slices.Clone(b.contestants), noLock), func(c contestant) bool { return !c.takesPart(w) })
}

// findContestant returns a contestant that runs the service of a backend.
func findContestant(backendName, name string) contestant {
	b := backends[slices.IndexFunc(backends, func(b backend) bool { return b.name == backendName })]
	all := b.field(service)
	return all[slices.IndexFunc(all, func(c contestant) bool { return c.name == name })]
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
