package bench

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
)

var (
	// Backends lists all backends whose servers Run can start. See Config.Servers for others.
	Backends = []string{"redis", "redlock", "zookeeper", "etcd", "memory"}

	// Default lists the backends that Run compares by default.
	Default = []string{"redis", "redlock", "zookeeper", "etcd"}
)

// Workloads lists all workloads that Run supports, and what they do.
var Workloads = []struct{ Name, Does string }{
	{"alone", "free locks: one caller in a loop, and calls at a fixed rate"},
	{"many", "64 goroutines share one client; each uses its own lock"},
	{"callers", "like many, with 8 and 256 goroutines, and with reads instead of locks"},
	{"hot", "8 clients compete for one lock, and hold it for 1 ms or not at all"},
	{"local", "8 goroutines share one client and compete for one lock"},
	{"distance", "calls at a fixed rate, with 1 and 5 ms added to each round trip"},
	{"reentry", "a holder calls Lock again for its own lock"},
	{"recovery", "kill a server, then pause one; the leader if there is one"},
	{"crash", "kill the process that holds a lock"},
	{"partition", "cut a holder off from the servers"},
	{"failover", "kill a Redis primary and promote a replica that lags, with and without distlock"},
	{"loss", "kill a minority of the servers, then the majority"},
	{"fleet", "32 clients with 2 goroutines each use a new lock every time; on Redis also with fsync"},
	{"restart", "restart a Redlock node without its data, with and without distlock"},
}

const maxColumns = 7 // the charts have no more colors

// Config configures Run.
type Config struct {
	Backends  []string      // names of backends; default: Default
	Workloads []string      // names of workloads; default: all
	Duration  time.Duration // measured time of each main load, over all rounds; the others take half of it or less; default 3 s
	Warmup    time.Duration // longest time to wait for a steady rate, for each backend; default 20 × Duration
	TTL       time.Duration // TTL of the locks, except where CrashTTL applies; default 10 s
	CrashTTL  time.Duration // TTL of the locks in the workloads crash, partition, failover and restart; default 3 s
	Crashes   int           // holders to kill and to cut off, for each backend; default 5
	Provider  string        // auto, containers, processes or external servers; default $DISTLOCK_TESTBED, or auto

	// Servers has up to seven URLs, as distlock.Open takes them. Run then starts no servers, and
	// makes a column for each URL. It excludes Backends, Provider, and the workloads that kill
	// servers. A URL may have any scheme that the program has added with distlock.Register. Default: none.
	Servers []string

	Progress io.Writer // receives the progress; default: none

	// Hold is the command line that starts the lock holder in the crash workload. The
	// command must call HoldMain with the arguments that Run appends. Default: this
	// program with HoldCommand.
	Hold []string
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
	if err := cfg.conflict(); err != nil {
		return cfg, err
	}
	if err := fill(&cfg.Backends, Default, Backends, "backend"); err != nil {
		return cfg, err
	}
	cfg.Provider = strings.ToLower(strings.TrimSpace(cfg.Provider))
	if cfg.Provider != "" && !slices.Contains(testbed.Providers, cfg.Provider) {
		return cfg, fmt.Errorf("unknown provider %.40q; choose from %s", cfg.Provider, strings.Join(testbed.Providers, ", "))
	}
	var workloads []string
	for _, w := range Workloads {
		workloads = append(workloads, w.Name)
	}
	standard := workloads
	if len(cfg.Servers) > 0 {
		standard = slices.DeleteFunc(slices.Clone(workloads), killsServers)
	}
	if err := fill(&cfg.Workloads, standard, workloads, "workload"); err != nil {
		return cfg, err
	}
	if i := slices.IndexFunc(cfg.Workloads, killsServers); i >= 0 && len(cfg.Servers) > 0 {
		return cfg, fmt.Errorf("the workload %s kills servers, so it cannot run with -server; choose from %s", cfg.Workloads[i], strings.Join(standard, ", "))
	}
	for _, d := range []struct {
		value    *time.Duration
		standard time.Duration
		name     string
	}{
		{&cfg.Duration, 3 * time.Second, "duration"},
		{&cfg.TTL, target.DefaultTTL, "TTL"},
		{&cfg.CrashTTL, 3 * time.Second, "TTL of the crash workload"},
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

func (cfg Config) conflict() error {
	switch {
	case len(cfg.Servers) == 0:
	case len(cfg.Backends) > 0:
		return errors.New("-server and -backends exclude each other: each URL names its backend")
	case cfg.Provider != "":
		return errors.New("-server and -provider exclude each other: with -server, no servers are started")
	case len(cfg.Servers) > maxColumns:
		return fmt.Errorf("%d servers do not fit into one report; the limit is %d", len(cfg.Servers), maxColumns)
	}
	return nil
}

func killsServers(workload string) bool {
	return workload == "recovery" || workload == "failover" || workload == "restart" || workload == "loss"
}
