package results

import (
	"cmp"
	"time"
)

// Setup describes the machine, the software and the settings of a run.
type Setup struct {
	Date                    time.Time
	Took                    time.Duration
	CPU                     string
	Cores                   int
	OS, Load                string
	Busy                    float64
	Go, Revision            string
	Fsync                   time.Duration
	Provider                string
	Clients                 map[string]string
	Duration, TTL, CrashTTL time.Duration
}

// Code is the size of a backend in lines of code, without blank lines, comments and tests.
type Code struct {
	Own, Lua, Shared int
}

var titles = map[string]string{
	"memory": "in memory", "redis": "Redis", "redlock": "Redlock", "zookeeper": "ZooKeeper", "etcd": "etcd",
	"redis+sentinel": "Redis Sentinel", "redis+cluster": "Redis Cluster", "postgres": "PostgreSQL", "postgresql": "PostgreSQL",
}

// Title returns the name of a backend for readers.
func Title(backend string) string { return cmp.Or(titles[backend], backend) }

// OnRedis reports whether a backend's servers are Redis servers.
func OnRedis(backend string) bool { return backend == "redis" || backend == "redlock" }

// HasPlain reports whether the benchmark speaks the protocol of a backend's servers, and so has a plain recipe for them.
func HasPlain(backend string) bool {
	return OnRedis(backend) || backend == "zookeeper" || backend == "etcd"
}

// Registered reports whether a backend is a scheme of distlock.Register. The benchmark knows only its driver.
func Registered(backend string) bool { return !HasPlain(backend) && backend != "memory" }
