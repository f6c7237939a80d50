// Command counter shows on real servers what a lock is for. Many workers read a number from
// a store, add one and write it back. Without the lock, most increments are lost. With the
// lock, none is.
//
//	go run ./examples/counter -backend etcd
//	go run ./examples/counter -backend etcd -nolock
//
// Each worker has its own Client and connection, like a separate process. So only the
// backend can keep them apart. The number is stored on the same servers as the lock.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/distlock"
	_ "example.com/distlock/etcdbackend"
	_ "example.com/distlock/membackend"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/redlockbackend"
	_ "example.com/distlock/zkbackend"
)

// A worker has what a separate process would have: a Client and access to the number.
type worker struct {
	*distlock.Client
	*store
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, os.Stderr, os.Args[1:]); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "counter:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, stdout, stderr io.Writer, args []string) error {
	flags := flag.NewFlagSet("counter", flag.ContinueOnError)
	flags.SetOutput(stderr)
	var (
		backend    = flags.String("backend", "memory", "redis, redlock, zookeeper, etcd or memory")
		addr       = flags.String("addr", "", "`addresses` of running servers, separated by commas; default: start new servers")
		workers    = flags.Int("workers", 30, "number of workers")
		increments = flags.Int("increments", 200, "number of increments by each worker")
		nolock     = flags.Bool("nolock", false, "do not use the lock, to see increments get lost")
		limit      = flags.Duration("timeout", 5*time.Minute, "limit for the whole run, without the start of the servers")
	)
	if err := flags.Parse(args); err != nil {
		return err
	}

	var connect func(addrs []string) (*store, error)
	switch *backend {
	case "redis", "redlock":
		connect = onRedis
	case "zookeeper":
		connect = onZooKeeper
	case "etcd":
		connect = onEtcd
	case "memory":
		connect = inMemory()
	default:
		return fmt.Errorf("unknown backend %q", *backend)
	}

	addrs := strings.Split(*addr, ",")
	if *addr == "" {
		var stop func() error
		var err error
		if addrs, stop, err = startServers(ctx, *backend, stderr); err != nil {
			return err
		}
		defer func() {
			if err := stop(); err != nil {
				fmt.Fprintln(stderr, err)
			}
		}()
	}

	ctx, cancel := context.WithTimeout(ctx, *limit)
	defer cancel()
	if *backend == "redis" {
		addrs = addrs[:1]
	}
	url := *backend + "://" + strings.Join(addrs, ",") // such as etcd://host1:2379,host2:2379
	total, err := count(ctx, url, connect, addrs, *workers, *increments, *nolock, stderr)
	if err != nil {
		return err
	}
	fmt.Fprintln(stdout, total)
	if want := *workers * *increments; total != want && !*nolock {
		return fmt.Errorf("lost updates: %d of %d increments are missing", want-total, want)
	}
	return nil
}

// count runs n workers and returns the final number.
func count(ctx context.Context, url string, connect func([]string) (*store, error), addrs []string, n, increments int, nolock bool, progress io.Writer) (int, error) {
	workers := make([]*worker, n)
	for i := range workers {
		client, err := distlock.Open(ctx, url)
		if err != nil {
			return 0, err
		}
		defer client.Close()
		number, err := connect(addrs)
		if err != nil {
			return 0, err
		}
		defer func() { _ = number.close() }() // the result does not depend on it
		workers[i] = &worker{client, number}
	}
	if err := workers[0].set(ctx, 0); err != nil {
		return 0, err
	}

	add := (*worker).increment
	if nolock {
		add = (*worker).incrementUnlocked
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	// The ZooKeeper client does not accept a context. Only closing it ends its calls.
	defer context.AfterFunc(ctx, func() {
		for _, w := range workers {
			_ = w.close()
		}
	})()

	var done atomic.Int64
	var all sync.WaitGroup
	for _, w := range workers {
		all.Go(func() {
			for range increments {
				if err := add(w, ctx); err != nil {
					fail(err)
					return
				}
				done.Add(1)
			}
		})
	}
	stop := report(progress, &done, n*increments)
	all.Wait()
	stop()
	if err := context.Cause(ctx); err != nil {
		return 0, err
	}
	return workers[0].get(ctx)
}

// increment adds one while it holds the lock. If the lock is lost, the context ends, so
// that the number is not written.
func (w *worker) increment(ctx context.Context) error {
	return distlock.Do(ctx, w, "counter", func(ctx context.Context, _ *distlock.Lock) error {
		return w.incrementUnlocked(ctx)
	})
}

// incrementUnlocked reads the number, adds one and writes it back, without the lock.
func (w *worker) incrementUnlocked(ctx context.Context) error {
	n, err := w.get(ctx)
	if err != nil {
		return err
	}
	runtime.Gosched() // lets other workers interfere if there is no lock
	return w.set(ctx, n+1)
}

// report prints the progress every second until stop is called.
func report(w io.Writer, done *atomic.Int64, total int) (stop func()) {
	quit := make(chan struct{})
	var ended sync.WaitGroup
	ended.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				fmt.Fprintf(w, "%d of %d increments\n", done.Load(), total)
			case <-quit:
				return
			}
		}
	})
	return func() { close(quit); ended.Wait() }
}
