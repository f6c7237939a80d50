package conformance

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"example.com/distlock"
)

// The suite and a worker process exchange JSON objects, one per line. The worker reads
// requests from its standard input, and writes answers to its standard output. Requests
// run concurrently. An answer has the ID of its request.
type (
	workerRequest struct {
		ID   int           `json:"id"`
		Op   string        `json:"op"` // open, lock, trylock, unlock, state
		Name string        `json:"name,omitempty"`
		TTL  time.Duration `json:"ttl,omitempty"` // only for open
	}
	workerAnswer struct {
		ID         int            `json:"id"`
		Waiting    bool           `json:"waiting,omitempty"` // Lock is waiting; the final answer follows
		Token      distlock.Token `json:"token,omitempty"`
		ValidUntil time.Time      `json:"valid_until,omitzero"`
		Err        string         `json:"err,omitempty"`
		Held       bool           `json:"held,omitempty"` // Err matches ErrHeld
		Lost       bool           `json:"lost,omitempty"` // Err matches ErrLost
	}
)

// WorkerMain is the main function of the process that a [Spawner] starts. It creates a
// Client with newClient, and executes the requests of the suite. It returns at the end of
// its standard input.
func WorkerMain(newClient func(opts ...distlock.Option) (*distlock.Client, error)) {
	w := &workerState{newClient: newClient, out: json.NewEncoder(os.Stdout), locks: map[string]*distlock.Lock{}, ids: map[string]int{}}
	if err := w.serve(os.Stdin); err != nil {
		fmt.Fprintln(os.Stderr, "conformance worker:", err)
		os.Exit(1)
	}
}

type workerState struct {
	newClient func(opts ...distlock.Option) (*distlock.Client, error)
	l         *distlock.Client

	mu    sync.Mutex
	out   *json.Encoder
	locks map[string]*distlock.Lock
	ids   map[string]int // of the last request for each lock name
}

func (w *workerState) serve(in io.Reader) error {
	lines := bufio.NewScanner(in)
	for lines.Scan() {
		var req workerRequest
		if err := json.Unmarshal(lines.Bytes(), &req); err != nil {
			return err
		}
		if req.Op == "open" {
			if err := w.open(req); err != nil {
				return err
			}
			continue
		}
		w.mu.Lock()
		w.ids[req.Name] = req.ID
		w.mu.Unlock()
		go func() { w.answer(w.do(req)) }()
	}
	if w.l != nil {
		_ = w.l.Close() // if it fails, the locks expire
	}
	return lines.Err()
}

func (w *workerState) open(req workerRequest) error {
	l, err := w.newClient(distlock.WithTTL(req.TTL), distlock.WithObserver(w.observe), quiet)
	if err != nil {
		return err
	}
	w.l = l
	w.answer(workerAnswer{ID: req.ID})
	return nil
}

func (w *workerState) observe(_ context.Context, ev distlock.Event) {
	if ev.Kind == distlock.EventWaiting && ev.Err == nil {
		w.mu.Lock()
		id := w.ids[ev.Name]
		w.mu.Unlock()
		w.answer(workerAnswer{ID: id, Waiting: true})
	}
}

func (w *workerState) answer(a workerAnswer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_ = w.out.Encode(a) // if it fails, the suite has ended, and standard input ends too
}

func (w *workerState) do(req workerRequest) workerAnswer {
	ctx := context.Background()
	var err error
	w.mu.Lock()
	lk := w.locks[req.Name]
	w.mu.Unlock()
	switch req.Op {
	case "lock":
		lk, err = w.l.Lock(ctx, req.Name)
	case "trylock":
		lk, err = w.l.TryLock(ctx, req.Name)
	case "unlock":
		err = lk.Unlock()
	case "state":
		err = lk.Err()
	default:
		err = fmt.Errorf("unknown request %q", req.Op)
	}
	a := workerAnswer{ID: req.ID, Token: lk.Token(), ValidUntil: lk.ValidUntil()}
	if err != nil {
		a.Err, a.Held, a.Lost = err.Error(), errors.Is(err, distlock.ErrHeld), errors.Is(err, distlock.ErrLost)
		return a
	}
	w.mu.Lock()
	w.locks[req.Name] = lk
	w.mu.Unlock()
	return a
}
