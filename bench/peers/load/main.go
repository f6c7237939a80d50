package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"golang.org/x/sync/errgroup"

	"example.com/distlock"
	"example.com/distlock/bench/internal/setup"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/harness/testbed"
)

// A measurement puts a load on servers. Its figures are printed even if it also returns an error.
type measurement func(context.Context, *target.Target) ([]figure, error)

type row struct {
	name    string
	measure measurement
}

var rows = []row{
	{"outage", sideBySide(outage("under load", 2*time.Second), outage("at the start", 0))},
	{"flood", flood},
	{"scale", inTurn(scale("names", manyNames), scale("waiters", manyWaiters), scale("readers", manyReaders))},
}

func main() {
	log.SetFlags(0)
	logging.Disable() // go-redis would log each failed connection
	if os.Getenv(workerVariable) != "" {
		if err := serveTrial(); err != nil {
			log.Fatal("load: ", err)
		}
		return
	}
	backends := []string{"redis", "redis+cluster", "redlock", "zookeeper", "etcd", "postgres"}
	var names []string
	for _, r := range rows {
		names = append(names, r.name)
	}
	for _, r := range rules {
		names = append(names, r.name)
	}
	draws := plan{Changes: changeNames()}
	flag.Uint64Var(&draws.Seed, "seed", 0, "`number` that decides the order, sizes and victims of the changes (default random)")
	flag.IntVar(&draws.Clients, "clients", 200, "`number` of Clients in the row fleet")
	parallel := flag.Int("parallel", 2*runtime.GOMAXPROCS(0), "`number` of deployments that run at a time in the rows age and fleet; a fleet counts as four")
	subsetFlag(flag.CommandLine, "changes", &draws.Changes)
	subsetFlag(flag.CommandLine, "backends", &backends)
	subsetFlag(flag.CommandLine, "rows", &names)
	flag.Usage = func() {
		log.Print("load starts local servers and measures a Client under a service's load, in about an hour.\n" +
			"`go doc -C bench/peers ./load` describes the rows.")
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() > 0 {
		log.Printf("unexpected argument %q", flag.Arg(0))
		flag.Usage()
		os.Exit(2)
	}
	if draws.Clients < 2 || *parallel < 1 {
		log.Print("-clients must be at least 2, and -parallel at least 1")
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	draws.Seed = cmp.Or(draws.Seed, 1+rand.Uint64N(1e6))
	s := setup.Describe(time.Now())
	fmt.Printf("%s, %d cores (%.1f busy at the start), %s, distlock %s, -seed %d\n\n", s.CPU, s.Cores, setup.BusyCores(), s.Go, s.Revision, draws.Seed)
	var results table
	var failures error
	for _, backend := range backends {
		if backend == "redis+cluster" || backend == "postgres" || !slices.ContainsFunc(rows, func(r row) bool { return slices.Contains(names, r.name) }) {
			continue // only the rules apply
		}
		figures, err := run(ctx, backend, names)
		results = append(results, column{backend, figures})
		failures = errors.Join(failures, err)
		if ctx.Err() != nil {
			break
		}
	}
	results.print()
	verdicts, err := checkRules(ctx, backends, names, draws, *parallel)
	verdicts.print()
	if len(results)+len(verdicts) == 0 && ctx.Err() == nil {
		err = errors.New("redis+cluster and postgres have only the rows age and fleet")
	}
	if err := errors.Join(results.misses(), verdicts.misses(), failures, err); err != nil {
		log.Fatal("load: ", err)
	}
}

// subsetFlag defines a flag that selects some elements of list.
func subsetFlag(flags *flag.FlagSet, name string, list *[]string) {
	all := *list
	flags.Func(name, "`list` of "+name+" (default "+strings.Join(all, ",")+")", func(value string) error {
		*list = strings.Fields(strings.ToLower(strings.ReplaceAll(value, ",", " ")))
		if len(*list) == 0 {
			return errors.New("the list is empty")
		}
		for _, s := range *list {
			if !slices.Contains(all, s) {
				return fmt.Errorf("%q is not one of %s", s, strings.Join(all, ", "))
			}
		}
		return nil
	})
}

// run starts the servers of a backend, measures the named rows, and stops the servers.
func run(ctx context.Context, backend string, names []string) (all []figure, failures error) {
	// This is ZooKeeper's usual tick. That of the testbed would limit the TTL to 10 s.
	servers := target.Servers{Log: io.Discard, ZooKeeper: []testbed.Option{testbed.Tick(2 * time.Second)}}
	defer func() { failures = errors.Join(failures, servers.Close()) }()
	t, err := servers.Start(ctx, backend)
	if err == nil {
		err = warmUp(ctx, t)
	}
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", backend, err)
	}
	for _, r := range rows {
		if !slices.Contains(names, r.name) {
			continue
		}
		log.Printf("%s %s: %s", time.Now().Format(time.TimeOnly), backend, r.name)
		figures, err := r.measure(ctx, t)
		if ctx.Err() != nil {
			return all, errors.Join(failures, context.Cause(ctx))
		}
		all = append(all, figures...)
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%s, row %s: %w", backend, r.name, err))
		}
	}
	return all, failures
}

// warmUp makes the servers load their scripts and compile their classes.
func warmUp(ctx context.Context, t *target.Target) error {
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = repeat(ctx, fewCallers, 2*time.Second, cycle(c, time.Minute))
	return err
}

// inTurn makes measurements one after another.
func inTurn(parts ...measurement) measurement { return combine(1, parts) }

// sideBySide makes measurements at the same time.
func sideBySide(parts ...measurement) measurement { return combine(len(parts), parts) }

func combine(atOnce int, parts []measurement) measurement {
	return func(ctx context.Context, t *target.Target) ([]figure, error) {
		figures := make([][]figure, len(parts))
		var g errgroup.Group
		g.SetLimit(atOnce)
		for i, measure := range parts {
			g.Go(func() (err error) {
				if figures[i], err = measure(ctx, t); errors.Is(err, distlock.ErrUnsupported) {
					return nil
				}
				return err
			})
		}
		err := g.Wait()
		return slices.Concat(figures...), err
	}
}
