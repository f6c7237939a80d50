//go:build deployments && linux

package deployments

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/harness/worker"
)

var transferCount = flag.Int("transfers", 0, "how many transfers TestTransfers makes on each backend")

const (
	accounts = 10
	tellers  = 8
)

// A locking is the way in which a teller protects a transfer. All but withDoAll are wrong.
type locking string

const (
	withDoAll    locking = "DoAll"
	withoutLocks locking = "no locks"
	withNestedDo locking = "nested Do"
)

// TestTransfers lets several processes move money between accounts that only the locks protect. Two
// controls show that its checks notice a lack of locks, and a deadlock.
func TestTransfers(t *testing.T) {
	if *transferCount == 0 {
		t.Skip("use make transfers")
	}
	selected, err := regexp.Compile(*tortureRowsRE)
	must(t, err)
	type backend struct {
		name  string
		start func(*testing.T) (url string)
	}
	backends := slices.DeleteFunc([]backend{
		{"redis", func(t *testing.T) string { return "redis://" + testbed.Redis(t, testbed.Own()).Addr() }},
		{"redlock", func(t *testing.T) string { return redlock(installedRedis, installedRedis, installedRedis)(t).url(t) }},
		{"zookeeper", func(t *testing.T) string { return zooKeeper(zooKeeperSetup{})(t).url(t) }},
		{"etcd", func(t *testing.T) string { return etcd(etcdSetup{})(t).url(t) }},
	}, func(b backend) bool { return !selected.MatchString(b.name) })
	if len(backends) == 0 {
		t.Fatalf("no backend matches %q; there are redis, redlock, zookeeper and etcd", selected)
	}
	for _, b := range backends {
		t.Run(b.name, func(t *testing.T) {
			url := b.start(t)
			run := func(l locking, wait time.Duration, check func(*testing.T, audit)) {
				t.Run(string(l), func(t *testing.T) {
					a := runTellers(t, teller{URL: url, Locking: l, Wait: wait})
					fmt.Printf("%-9s  %-9s  %v\n", b.name, l, a)
					check(t, a)
				})
			}
			run(withDoAll, patience, func(t *testing.T, a audit) {
				if a.done != *transferCount || a.stuck > 0 || a.sum != 0 || a.wrong > 0 {
					t.Errorf("want %d transfers, the sum kept, each balance right and nobody stuck", *transferCount)
				}
			})
			run(withoutLocks, patience, func(t *testing.T, a audit) {
				if a.sum == 0 || a.wrong == 0 {
					t.Error("the accounts do not need locks, so the test shows nothing")
				}
			})
			run(withNestedDo, 2*time.Second, func(t *testing.T, a audit) {
				if !a.deadlock() {
					t.Error("the order of the locks does not matter, so the test shows nothing")
				}
			})
		})
	}
}

// An audit compares the accounts with what the tellers have reported.
type audit struct {
	done, stuck          int
	sum                  int64 // of the balances, which begin at 0
	wrong                int   // accounts whose balance is not that of the reported transfers
	elapsed, longestWait time.Duration
	waitsFor             map[int]int // from the account that a stuck teller holds to the one that it wants
}

func (a audit) String() string {
	return fmt.Sprintf("%5d transfers in %5.1f s, longest wait %4d ms, sum off by %d, %d balances wrong, %d processes stuck",
		a.done, a.elapsed.Seconds(), a.longestWait.Milliseconds(), a.sum, a.wrong, a.stuck)
}

// deadlock reports whether stuck tellers wait in a circle. A slow machine alone does not cause that.
func (a audit) deadlock() bool {
	for start := range a.waitsFor {
		for next, waits, steps := a.waitsFor[start], true, 0; waits && steps < tellers; steps++ {
			if next == start {
				return true
			}
			next, waits = a.waitsFor[next]
		}
	}
	return false
}

// runTellers divides the transfers among processes with these settings, and starts them together.
func runTellers(t *testing.T, settings teller) audit {
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute) // in case WithWait fails, too
	t.Cleanup(cancel)
	settings.Bank = bank(t.TempDir())
	for account := range accounts {
		must(t, settings.Bank.write(account, 0))
	}
	var processes []*worker.Process[[]transfer, statement]
	for range tellers {
		cmd := worker.Self()
		cmd.Env, cmd.Stderr = append(os.Environ(), tellerVariable+"=1"), os.Stderr
		p, err := worker.Start(cmd, worker.JSON[[]transfer, statement]())
		must(t, err)
		context.AfterFunc(ctx, func() { p.Kill() })
		defer func() {
			p.Stdin().Close()
			if err := p.Wait(); err != nil {
				t.Errorf("a teller has failed: %v", err)
			}
		}()
		must(t, json.NewEncoder(p.Stdin()).Encode(settings))
		processes = append(processes, p)
	}
	for _, p := range processes {
		_, err := p.Receive(ctx) // it is connected
		must(t, err)
	}

	began := time.Now()
	for i, p := range processes {
		r, orders := rand.New(rand.NewPCG(uint64(i), 0)), []transfer{}
		for range (*transferCount + i) / tellers {
			pair := r.Perm(accounts)
			orders = append(orders, transfer{From: pair[0], To: pair[1], Amount: 1 + r.Int64N(1e6)})
		}
		must(t, p.Send(orders))
	}
	a := audit{waitsFor: map[int]int{}}
	var want [accounts]int64
	for _, p := range processes {
		s, err := p.Receive(ctx)
		must(t, err)
		for _, done := range s.Done {
			want[done.From] -= done.Amount
			want[done.To] += done.Amount
		}
		a.done, a.longestWait = a.done+len(s.Done), max(a.longestWait, s.LongestWait)
		if s.Stuck != nil {
			if a.stuck++; s.HoldsFrom {
				a.waitsFor[s.Stuck.From] = s.Stuck.To
			}
		}
	}
	a.elapsed = time.Since(began)
	for account := range accounts {
		balance, err := settings.Bank.read(account)
		must(t, err)
		if a.sum += balance; balance != want[account] {
			a.wrong++
		}
	}
	return a
}

// A teller is a process. It reads these settings, connects and says so with an empty statement, reads its
// transfers, and writes a statement. It exits at the end of its input.
type teller struct {
	URL     string
	Bank    bank
	Locking locking
	Wait    time.Duration // for each call; after that the teller is stuck
}

type transfer struct {
	From, To int
	Amount   int64
}

// A statement is what a teller reports.
type statement struct {
	Done        []transfer
	LongestWait time.Duration // of those that are done
	Stuck       *transfer
	HoldsFrom   bool // the teller has the first lock of Stuck, and keeps it until it exits
}

const tellerVariable = "DISTLOCK_TELLER"

func init() {
	if os.Getenv(tellerVariable) == "" {
		return
	}
	if err := serveAsTeller(json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)); err != nil {
		fmt.Fprintln(os.Stderr, "teller:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func serveAsTeller(in *json.Decoder, out *json.Encoder) (err error) {
	var t teller
	if err := in.Decode(&t); err != nil {
		return err
	}
	client, err := distlock.Open(context.Background(), t.URL)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	var orders []transfer
	if err := errors.Join(out.Encode(statement{}), in.Decode(&orders)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, os.Stdin) // an error ends the input, too
	}()
	return t.work(ctx, client, orders, func(s statement) error {
		err := out.Encode(s)
		<-ctx.Done()
		return err
	})
}

// work makes the transfers until one is stuck, and calls finish once.
func (t teller) work(ctx context.Context, client *distlock.Client, orders []transfer, finish func(statement) error) error {
	var s statement
	for _, order := range orders {
		from, to, wait, asked := accountName(order.From), accountName(order.To), distlock.WithWait(t.Wait), time.Now()
		move := func() error {
			s.Done, s.LongestWait = append(s.Done, order), max(s.LongestWait, time.Since(asked))
			return t.Bank.move(order)
		}
		var err error
		switch t.Locking {
		case withDoAll:
			err = distlock.DoAll(ctx, client, []string{from, to}, func(context.Context, []*distlock.Lock) error { return move() }, wait)
		case withoutLocks:
			err = move()
		case withNestedDo:
			err = distlock.Do(ctx, client, from, func(ctx context.Context, _ *distlock.Lock) error {
				err := distlock.Do(ctx, client, to, func(context.Context, *distlock.Lock) error { return move() }, wait)
				if errors.Is(err, context.DeadlineExceeded) { // a release would end the deadlock before the others see it
					s.Stuck, s.HoldsFrom = &order, true
					return finish(s)
				}
				return err
			}, wait)
		}
		switch {
		case s.Stuck != nil:
			return err
		case errors.Is(err, context.DeadlineExceeded):
			s.Stuck = &order
			return finish(s)
		case err != nil:
			return err
		}
	}
	return finish(s)
}

// A bank is a directory with a file for each account. It has no protection against concurrent transfers.
type bank string

func accountName(account int) string { return fmt.Sprint("account-", account) }

func (b bank) path(account int) string { return filepath.Join(string(b), accountName(account)) }

func (b bank) move(order transfer) error {
	from, fromErr := b.read(order.From)
	to, toErr := b.read(order.To)
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}
	time.Sleep(100 * time.Microsecond) // lets other tellers run, even on one core
	return errors.Join(b.write(order.From, from-order.Amount), b.write(order.To, to+order.Amount))
}

func (b bank) read(account int) (balance int64, err error) {
	data, err := os.ReadFile(b.path(account))
	if err == nil {
		_, err = binary.Decode(data, binary.BigEndian, &balance)
	}
	return balance, err
}

// write does not truncate the file, so that a reader without a lock still finds a number.
func (b bank) write(account int, balance int64) error {
	f, err := os.OpenFile(b.path(account), os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(binary.Write(f, binary.BigEndian, balance), f.Close())
}
