// Command peers compares distlock with other Go lock libraries on the same servers, which
// it starts itself. `make peers` runs it.
//
// Each row of the table is one workload on one backend. The libraries take turns: in each
// round, every library runs the workload once, in an order that alternates from round to
// round. So the ratios are valid on a busy machine, even if the absolute numbers are not.
//
//	make peers ARGS='-rows "^Redis, 64" -profile /tmp/profiles'
//	go tool pprof -top /tmp/profiles/redis-64-names-distlock-*.pprof
//
// "64 names" means 64 goroutines that each lock a name of their own. With "1 ms of work", each sleeps that long with
// the lock, and again without it. "raw" is the server's bare commands. The Cluster has three primaries. etcd and
// ZooKeeper have three members that write to disk. On ZooKeeper, each library first warms the servers for
// 15 s. PostgreSQL has its default settings, so it syncs each commit. Each of its clients has up to four connections.
// docs/reference/performance.md#against-other-libraries has the results of one run.
//
// "service" has four processes, whose calls arrive at random and work under a new name; see service.go. It measures CPU
// time and latency instead of a rate. Loops in one process would let callers share requests far more often.
//
// "fleet" has 16 clients, each with its own connections and two goroutines, and a new name in each cycle. It stands in for
// the service on PostgreSQL, whose CPU time is spread over many processes.
//
// # What bounds each figure
//
// Redis with one goroutine: two round trips, whose system calls take half of the client's CPU time. distlock needs more
// of the server than redislock, for the token, the queue, the tombstone and the quarantine.
//
// Redis in a service: the longer scripts, and on the client's side many small things. The largest is that the stack of a
// new goroutine grows once more.
//
// Redis with many names: the server's one thread, and the client, which needs about as much CPU time. With 8 clients on
// one name, a cycle takes two requests and a message. The libraries that poll are faster there, since nearly all their
// grants go to the last holder. With hand-off, 32 holders share one cycle at the server.
//
// Redlock: ten round trips. In a service, the nodes need about twice the CPU time that they need with redsync, which
// locks without a script. Each request also reads INFO, for the quarantine or the run_id. With 8 clients on one name, a
// cycle takes eleven requests and a message. A waiter that is not woken within 50 ms queues on all nodes, so with 64
// clients it takes about 22 requests.
//
// etcd and ZooKeeper with 8 clients on one name: a write to a majority, its event, and a read, one after the other.
// The read proves that the waiter is first, and takes 30 % of the time. On ZooKeeper, a waiter also writes a twin
// and watches its own node, which zk.Lock does not.
//
// etcd in a service: the servers have about as much work as with concurrency. The client has a tenth more, since its
// requests can be batched, repeated and abandoned safely.
//
// etcd otherwise: the disk, with two writes for a cycle. On one member, the same transactions without distlock reach
// 0.97 to 0.99. ZooKeeper: for one goroutine the disk, and with many names the servers' work for each transaction.
// Callers share transactions only for names whose directory still exists, which it does for about a minute.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/duration"
	"example.com/distlock/internal/harness/testbed"
)

func main() {
	log.SetFlags(0)
	serveIfReplica()
	var cfg config
	flag.Func("rows", "run only the rows whose name matches this `regexp`, such as '^Redis, 64' (default all)", func(s string) (err error) {
		cfg.rows, err = regexp.Compile(s)
		return err
	})
	duration.Var(flag.CommandLine, &cfg.duration, "duration", time.Second, duration.Timeout, "`time` of each turn, without its warm-up; that of a service is three times as long, and at least 1s")
	flag.IntVar(&cfg.rounds, "rounds", 5, "`number` of turns of each library in each row")
	flag.StringVar(&cfg.profiles, "profile", "", "write a CPU profile of each turn to this `folder`")
	out := flag.String("out", "", "also write the tables to this `file`")
	flag.Parse()
	if flag.NArg() > 0 || cfg.rounds < 1 || cfg.duration <= 0 {
		flag.Usage()
		os.Exit(2)
	}

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	results, err := run(ctx, cfg)
	if len(results) == 0 {
		log.Fatal("peers: ", err)
	}
	text := render(results)
	fmt.Print(text)
	if *out != "" {
		err = errors.Join(err, os.WriteFile(*out, []byte(text), 0o666))
	}
	if err != nil {
		log.Fatal("peers: ", err)
	}
}

type config struct {
	rows     *regexp.Regexp // nil selects all
	duration time.Duration
	rounds   int
	profiles string
}

// run measures the selected rows. The error lists the contestants that failed. The results
// are valid without them.
func run(ctx context.Context, cfg config) (results []result, err error) {
	if cfg.profiles != "" {
		if err := os.MkdirAll(cfg.profiles, 0o777); err != nil {
			return nil, err
		}
	}
	for _, b := range backends {
		b.rows = slices.DeleteFunc(slices.Clone(b.rows), func(r row) bool {
			return cfg.rows != nil && !cfg.rows.MatchString(title(b.name, r))
		})
		if len(b.rows) == 0 {
			continue
		}
		err = errors.Join(err, withServers(ctx, b, func(servers []*testbed.Server) (err error) {
			for _, r := range b.rows {
				res := runRow(ctx, cfg, b, r, servers)
				if ctx.Err() != nil {
					return ctx.Err()
				}
				results = append(results, res)
				for _, s := range res.scores {
					if s.err != nil {
						err = errors.Join(err, fmt.Errorf("%s, %s: %s: %w", b.name, r.name, s.contestant, s.err))
					}
				}
			}
			return err
		}))
		if ctx.Err() != nil {
			break
		}
	}
	if len(results) == 0 && err == nil {
		err = fmt.Errorf("no row matches; the rows are:\n%s", strings.Join(titles(), "\n"))
	}
	return results, err
}

// titles returns the names of all rows.
func titles() (all []string) {
	for _, b := range backends {
		for _, r := range b.rows {
			all = append(all, title(b.name, r))
		}
	}
	return all
}

// withServers runs f while the servers of b run. Other servers would disturb the
// measurement, so they do not run at that time.
func withServers(ctx context.Context, b backend, f func([]*testbed.Server) error) error {
	bed, err := testbed.Open(ctx, testbed.Config{Log: io.Discard})
	if err != nil {
		return err
	}
	defer bed.Close()
	servers, err := b.start(ctx, bed)
	if err != nil {
		return err
	}
	return f(servers)
}

// runRow runs one row on every contestant, in rounds. A contestant that fails has no more
// turns.
func runRow(ctx context.Context, cfg config, b backend, r row, servers []*testbed.Server) result {
	fmt.Fprintf(os.Stderr, "%s, %s\n", b.name, r.name)
	res := result{backend: b.name, row: r}
	if r.isService() {
		cfg.duration = max(serviceTurn*cfg.duration, time.Second) // the servers' CPU time comes in steps of 10 ms
	}
	var turns []func(round int)
	for _, c := range b.field(r.workload) {
		s := &score{contestant: c.name}
		res.scores = append(res.scores, s)
		run := func(round int, d time.Duration, profile string) (turn, error) {
			if r.isService() {
				return runService(ctx, order{Backend: b.name, Contestant: c.name, Rate: r.rate, Seed: uint64(round * replicas), Profile: profile}, servers, d)
			}
			return runTurn(ctx, c, r.workload, servers, d, profile)
		}
		if r.practice > 0 && c.name != noLockName {
			_, s.err = run(0, r.practice, "")
		}
		turns = append(turns, func(round int) {
			if s.err != nil {
				return
			}
			profile := ""
			if cfg.profiles != "" {
				profile = filepath.Join(cfg.profiles, fileName(b.name, r.name, c.name, strconv.Itoa(round))+".pprof")
			}
			t, err := run(round, cfg.duration, profile)
			s.turns, s.err = append(s.turns, t), err
		})
	}
	for round := range cfg.rounds {
		for _, run := range turns {
			run(round + 1)
		}
		slices.Reverse(turns)
	}
	return res
}

var notInFile = regexp.MustCompile(`[^a-z0-9]+`)

func fileName(parts ...string) string {
	return notInFile.ReplaceAllString(strings.ToLower(strings.Join(parts, "-")), "-")
}
