package bench

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

var (
	// Backends lists all backends that Run supports.
	Backends = []string{"redis", "redlock", "zookeeper", "etcd", "memory"}

	// Default lists the backends that Run compares by default.
	Default = []string{"redis", "redlock", "zookeeper", "etcd"}
)

// Workloads lists all workloads that Run supports, and what they do.
var Workloads = []struct{ Name, Does string }{
	{"alone", "free locks: one caller in a loop, and calls at a fixed rate"},
	{"many", "64 goroutines share one client; each uses its own lock"},
	{"callers", "like many, with 8 and 256 goroutines, and with reads instead of locks"},
	{"hot", "8 clients compete for one lock"},
	{"local", "8 goroutines share one client and compete for one lock"},
	{"distance", "calls at a fixed rate, with 1 and 5 ms added to each round trip"},
	{"reentry", "a holder calls Lock again for its own lock"},
	{"recovery", "kill a server, then pause one; the leader if there is one"},
	{"crash", "kill the process that holds a lock"},
	{"partition", "cut a holder off from the servers"},
	{"failover", "kill a Redis primary and promote a replica that lags"},
	{"loss", "kill a minority of the servers, then the majority"},
}

const (
	fewContenders  = 8
	manyContenders = 64
	mostContenders = 256
	hotContenders  = 8
)

// Config configures Run.
type Config struct {
	Backends  []string      // names of backends; default: Default
	Workloads []string      // names of workloads; default: all
	Duration  time.Duration // measured time of each main load, over all rounds; the others take half of it; default 3 s
	Warmup    time.Duration // longest time to wait for a steady rate, for each backend; default 20 × Duration
	TTL       time.Duration // TTL of the locks, except where CrashTTL applies; default 10 s
	CrashTTL  time.Duration // TTL of the locks in the workloads crash, partition and failover; default 3 s
	Crashes   int           // holders to kill and to cut off, for each backend; default 5
	Provider  string        // auto, containers, processes or external servers; default $DISTLOCK_TESTBED, or auto

	Progress io.Writer // receives the progress; default: none

	// Hold is the command line that starts the lock holder in the crash workload. The
	// command must call HoldMain with the arguments that Run appends. Default: this
	// program with HoldCommand.
	Hold []string

	// callLimit is the limit of each Lock and Unlock on running servers; default 10 s.
	callLimit time.Duration
}

func (cfg Config) withDefaults() (Config, error) {
	fill := func(list *[]string, standard, known []string, what string) error {
		if len(*list) == 0 {
			*list = standard
		}
		var names []string
		for _, given := range *list {
			name := strings.ToLower(strings.TrimSpace(given))
			if !slices.Contains(known, name) {
				return fmt.Errorf("unknown %s %.40q; choose from %s", what, given, strings.Join(known, ", "))
			}
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		*list = names
		return nil
	}
	if err := fill(&cfg.Backends, Default, Backends, "backend"); err != nil {
		return cfg, err
	}
	var workloads []string
	for _, w := range Workloads {
		workloads = append(workloads, w.Name)
	}
	if err := fill(&cfg.Workloads, workloads, workloads, "workload"); err != nil {
		return cfg, err
	}
	for _, d := range []struct {
		value    *time.Duration
		standard time.Duration
		name     string
	}{
		{&cfg.Duration, 3 * time.Second, "duration"},
		{&cfg.TTL, 10 * time.Second, "TTL"},
		{&cfg.CrashTTL, 3 * time.Second, "TTL of the crash workload"},
		{&cfg.callLimit, 10 * time.Second, "limit of a call"},
	} {
		if *d.value < 0 {
			return cfg, fmt.Errorf("%s %v is negative", d.name, *d.value)
		}
		if *d.value == 0 {
			*d.value = d.standard
		}
	}
	if cfg.Warmup < 0 {
		return cfg, fmt.Errorf("warm-up %v is negative", cfg.Warmup)
	}
	cfg.Warmup = cmp.Or(cfg.Warmup, 20*cfg.Duration)
	if cfg.Crashes <= 0 {
		cfg.Crashes = 5
	}
	var err error
	if cfg.Hold == nil {
		cfg.Hold, err = holderCommand()
	}
	return cfg, err
}

func (cfg Config) runs(workload string) bool { return slices.Contains(cfg.Workloads, workload) }
