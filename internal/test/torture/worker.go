//go:build linux

package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/rpc"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/goleak"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/serverurl"
)

// A worker reads its settings and then commands from its standard input. It writes entries of the
// history to its standard output, without a buffer that a kill could lose.
type (
	settings struct {
		Name       string
		Life       int // counts the processes of this name
		Seed       uint64
		Clock      clock
		URL        string
		NameServer string
		Routes     faultproxy.Routes
		Store      string
		TTL        time.Duration
		HandOff    bool
		Sharing    bool // the backend has shared locks
		NoDetach   bool
	}

	// A command has one field set.
	command struct {
		Work   int  // begin this round
		Calm   bool // begin no further calls, except those of Repeat
		Resume bool // undo Calm
		Rest   bool // cancel all calls, and report when they have returned
		Close  bool // close the Client under its callers, and exit
		Leave  bool // the same after Rest, but fail if the Client leaves anything behind
	}
)

const workerVariable = "DISTLOCK_TORTURE_WORKER"

// WorkIfWorker does not return if Run has started this process. Call it at the start of TestMain.
func WorkIfWorker() {
	if os.Getenv(workerVariable) == "" {
		return
	}
	if err := work(json.NewDecoder(os.Stdin)); err != nil {
		fatal(err)
	}
	os.Exit(0)
}

func fatal(err error) {
	fmt.Fprintln(os.Stderr, "torture worker:", err)
	os.Exit(1)
}

type workerState struct {
	settings
	client *distlock.Client
	store  *rpc.Client
	holds  atomic.Int64
	calm   atomic.Bool

	mu  sync.Mutex
	out *json.Encoder
}

func work(in *json.Decoder) (err error) {
	w := &workerState{out: json.NewEncoder(os.Stdout)}
	if err := in.Decode(&w.settings); err != nil {
		return err
	}
	if w.store, err = rpc.Dial("tcp", w.Store); err != nil {
		return err
	}
	before := goleak.IgnoreCurrent()
	if err := w.open(); err != nil {
		return err
	}
	for rest := func() {}; ; {
		var c command
		switch err := in.Decode(&c); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case c.Work > 0:
			rest = w.begin(c.Work)
		case c.Calm:
			w.calm.Store(true)
		case c.Resume:
			w.calm.Store(false)
		case c.Rest:
			rest()
			w.record(entry{Rested: w.Name})
		case c.Close:
			_ = w.client.Close() // fails if the servers do not answer
			rest()
			return nil
		case c.Leave:
			return errors.Join(w.client.Close(), w.checkLeaks(before))
		}
	}
}

// open tries for as long as the servers refuse a login.
func (w *workerState) open() error {
	u, err := serverurl.Parse(w.URL)
	if err != nil {
		return err
	}
	u.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return w.Routes.Dial(ctx, network, faultproxy.Local(addr))
	}
	if w.NameServer != "" {
		net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "udp", w.NameServer)
		}}
	}
	log := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.String(a.Key, w.Clock.now().String())
		}
		return a
	}}))
	opts := []distlock.Option{
		distlock.WithTTL(w.TTL), distlock.WithLogger(log), distlock.WithObserver(w.observe),
		distlock.WithMetadata(fmt.Sprint(w.Name, ".", w.Life)),
	}
	if w.HandOff {
		opts = append(opts, distlock.WithHandOff(50*time.Millisecond))
	}
	for ; ; time.Sleep(200 * time.Millisecond) {
		err := u.Open(context.Background(), func(d driver.Driver) (err error) {
			w.client, err = distlock.New(d, opts...)
			return err
		})
		if err == nil || errors.Is(err, distlock.ErrInvalid) {
			return err
		}
		log.Warn("open", "error", err)
	}
}

// begin starts the tasks of a round. rest cancels them, and waits for their end.
func (w *workerState) begin(round int) (rest func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	start := func(i int, step func(task, context.Context)) {
		t := task{w, round, newDice(w.Seed, uint64(w.Life)<<32|uint64(round<<8|i))}
		running.Go(func() {
			for sleep(ctx, t.duration(100*time.Microsecond, 200*time.Millisecond)) {
				step(t, ctx)
			}
		})
	}
	for i, step := range tasks {
		start(i, func(t task, ctx context.Context) {
			if !w.calm.Load() {
				step(t, ctx)
			}
		})
	}
	start(len(tasks), task.repeat)
	return func() {
		cancel()
		running.Wait()
	}
}

func (w *workerState) record(e entry) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.out.Encode(e); err != nil {
		fatal(err)
	}
}

func (w *workerState) access(a Access) Answer { return w.ask[Answer]("Do", a) }

// ask calls a method of the store.
func (w *workerState) ask[Reply any](method string, request any) (reply Reply) {
	if err := w.store.Call("store."+method, request, &reply); err != nil {
		fatal(err)
	}
	return reply
}

// checkLeaks waits until the Client's goroutines have ended. A client library may still be waiting
// for a reply that the network has lost.
func (w *workerState) checkLeaks(before goleak.Option) (err error) {
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		if err = goleak.Find(before); err == nil { // Find waits, too
			break
		}
	}
	return err
}
