package workload

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/duration"
	"example.com/distlock/internal/harness/exclusion"
	"example.com/distlock/internal/harness/worker"
	"example.com/distlock/internal/serverurl"
)

// crashes kills n processes that each hold a different lock. The result depends on the
// time between the last renewal and the kill, so the kills are spread evenly over the
// renewal interval. Several run at the same time: the measured times are so long that this
// does not distort them.
func crashes(ctx context.Context, t *target.Target, holder []string, ttl time.Duration, n int) (results.Crash, error) {
	ttl, err := t.Granted(ctx, ttl)
	res := results.Crash{TTL: ttl}
	if err != nil {
		return res, err
	}
	var mu sync.Mutex
	err = eachHolder(ctx, "crash", n, func(i int, name string) error {
		d, violation, err := crash(ctx, t, holder, name, ttl, phase(ttl, i, n))
		mu.Lock()
		defer mu.Unlock()
		switch {
		case violation != "":
			res.Violations = append(res.Violations, violation)
		case err == nil:
			res.Samples = append(res.Samples, d)
		}
		return err
	})
	slices.Sort(res.Samples)
	if len(res.Violations) > 0 && whySkipped(err) != "" { // a skip would hide them
		err = nil
	}
	return res, err
}

// holdersAtOnce limits the holders that are killed or cut off at the same time. Each has a rival, and a
// default ZooKeeper allows 60 connections from one address.
const holdersAtOnce = 10

// expiryTick is how often etcd and the benchmark's ZooKeeper look for expired sessions.
const expiryTick = 500 * time.Millisecond

// eachHolder calls f concurrently for n names, and joins the errors. It spreads the starts over an
// expiryTick. Holders that start together also expire together, so all would wait equally long for the tick.
func eachHolder(ctx context.Context, prefix string, n int, f func(i int, name string) error) error {
	errs := make([]error, n)
	running := make(chan struct{}, holdersAtOnce)
	var wg sync.WaitGroup
	for i, name := range Numbered(prefix, n) {
		if i > 0 {
			_ = Sleep(ctx, expiryTick/time.Duration(min(n, holdersAtOnce))) // if ctx ends, f fails
		}
		running <- struct{}{}
		wg.Go(func() {
			errs[i] = f(i, name)
			<-running
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Reasons to skip the workload.
var (
	errOneProcess = errors.New("the driver's locks do not exclude other processes: this one got a lock that another one held")
	errNoHolder   = errors.New("the holder process ended without taking a lock; " + holderAdvice)
)

const holderAdvice = "started with bench.HoldCommand, main or TestMain must call bench.HoldMain"

func crash(ctx context.Context, t *target.Target, holder []string, name string, ttl, phase time.Duration) (took time.Duration, violation string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 5*ttl+20*time.Second)
	defer cancel()

	child, token, err := startHolder(ctx, t, holder, name, ttl)
	if err != nil {
		return 0, "", err
	}
	defer func() { _ = child.Kill() }() // for the early returns

	waiter, err := t.Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return 0, "", err
	}
	defer waiter.Close()
	if t.MayBeEmbedded() {
		if _, err := waiter.TryLock(ctx, name); err == nil {
			return 0, "", errOneProcess
		}
	}

	type outcome struct {
		lk  *distlock.Lock
		at  time.Time
		err error
	}
	got := make(chan outcome, 1)
	go func() {
		lk, err := waiter.Lock(ctx, name)
		got <- outcome{lk, time.Now(), err}
	}()

	// Long enough for the waiter to start waiting and for a first renewal.
	select {
	case o := <-got:
		if o.err != nil {
			return 0, "", fmt.Errorf("wait for %s: %w", name, o.err)
		}
		return 0, fmt.Sprintf("%s: two holders at once: token %d granted while the holder of token %d was alive", name, o.lk.Token(), token), nil
	case <-time.After(ttl/2 + phase):
	}

	killed := time.Now()
	_ = child.Kill() // the result does not depend on its exit status
	o := <-got
	if o.err != nil {
		return 0, "", fmt.Errorf("wait for the lock of a killed process: %w", o.err)
	}
	defer func() { _ = o.lk.Unlock() }()                                         // the result does not depend on it
	if err := exclusion.Follows(o.lk.Token(), token); err != nil && token != 0 { // 0 means no fencing
		return 0, fmt.Sprintf("%s: after its holder was killed: %v", name, err), nil
	}
	return o.at.Sub(killed), "", nil
}

// startHolder starts a child process that runs HoldMain, and returns its token when it holds
// the lock called name.
func startHolder(ctx context.Context, t *target.Target, command []string, name string, ttl time.Duration) (*worker.Process[string, string], distlock.Token, error) {
	args := []string{"-name", name, "-ttl", ttl.String()}
	cmd := exec.CommandContext(ctx, command[0], slices.Concat(command[1:], args)...)
	cmd.Env = append(os.Environ(), holderVariable+"="+strings.Join(args, " "))
	child, err := worker.Start(cmd, worker.Text())
	if err != nil {
		return nil, 0, err
	}
	_ = t.URL.Send(child.Stdin()) // other users could see arguments; if this fails, so does Receive
	for {
		line, err := child.Receive(ctx)
		if err != nil {
			if err = cmp.Or(child.Kill(), err); errors.Is(err, io.EOF) { // the error of Kill quotes a child that has failed
				return nil, 0, errNoHolder
			}
			return nil, 0, fmt.Errorf("holder process (%s): %w", holderAdvice, err)
		}
		var token uint64
		if _, err := fmt.Sscanf(line, "held %d", &token); err == nil { // the program may print other lines first
			return child, distlock.Token(token), nil
		}
	}
}

// holderVariable is set in the environment of a holder process.
const holderVariable = "DISTLOCK_BENCH_HOLD"

// HolderArgs returns the arguments for HoldMain if this process is a holder, and otherwise none.
func HolderArgs() []string { return strings.Fields(os.Getenv(holderVariable)) }

// HoldMain is the main function of the process that the crash workload kills. See bench.HoldMain.
func HoldMain(ctx context.Context, args []string, in io.Reader, out io.Writer) error {
	flags := flag.NewFlagSet("hold", flag.ContinueOnError)
	var (
		backend = flags.String("backend", "", "")
		addrs   = flags.String("addrs", "", "")
		name    = flags.String("name", "", "")
		ttl     time.Duration
	)
	duration.Var(flags, &ttl, "ttl", 0, duration.Lease, "")
	if err := flags.Parse(args); err != nil {
		return err
	}
	u, err := serverurl.Parse(*backend + "://" + *addrs)
	if *addrs == "" {
		u, err = serverurl.Receive(in)
	}
	if err != nil {
		return err
	}
	c, err := target.New(u).Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return err
	}
	lockCtx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	lk, err := c.Lock(lockCtx, *name)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "held %d\n", uint64(lk.Token()))
	_, err = io.Copy(io.Discard, in)
	return err
}
