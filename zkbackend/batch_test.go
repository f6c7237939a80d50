package zkbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/batch"
	"example.com/distlock/zkbackend/internal/conn"
)

// together makes calls wait for the same request, in this order. It returns their errors.
func together(t *testing.T, s *session, p *tap, calls ...func() error) error {
	t.Helper()
	c, block := mustConn(t, s), make(chan struct{})
	unblock := sync.OnceFunc(func() { close(block) })
	defer unblock()
	s.backend.ensemble.ExpectLatency(longTTL)
	expectDirs(s, false)
	c.Batcher.Slow = time.Hour // so that the blocked requests count as in flight
	p.on(func(int32, []byte) error { <-block; return nil })
	var wg sync.WaitGroup
	occupy(t, c.Batcher, &wg)
	errs := make([]error, len(calls))
	for i, call := range calls {
		wg.Go(func() { errs[i] = call() })
		eventually(t, "the call waits", func() bool { return c.Batcher.Waiting() == i+1 })
	}
	unblock()
	wg.Wait()
	return errors.Join(errs...)
}

// occupy sends as many requests as a connection's Batcher may have in flight.
func occupy[R any](t *testing.T, b *batch.Batcher[conn.Change, R], wg *sync.WaitGroup) {
	for range 2 {
		wg.Add(1)
		busy := conn.Change{Dir: "/busy", Ops: []conn.Op{conn.Delete("/busy/none")}}
		if err := b.Go(time.Time{}, busy, func(R) { wg.Done() }); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the request is in flight", func() bool { return b.Waiting() == 0 })
	}
}

// joins returns a call of Enqueue that expects the lock to be granted, or not.
func joins(t *testing.T, l *lock, first bool) func() error {
	return func() error {
		_, granted, err := l.Enqueue(soon(t))
		if err == nil && granted != first {
			err = fmt.Errorf("Enqueue(%q): granted is %t", l.request.Name, granted)
		}
		return err
	}
}

// leaves returns a call of Release that expects the error target.
func leaves(t *testing.T, l *lock, target error) func() error {
	return func() error { return want("Release", l.Release(soon(t)), target) }
}

func TestBatch(t *testing.T) {
	addr, p := single(t), new(tap)
	s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), operator(t, addr)
	attempt := func(name string) *lock { t.Helper(); keepDir(t, s, name); return s.newLock(name) }
	run := func(t *testing.T, calls ...func() error) {
		t.Helper()
		if err := together(t, s, p, calls...); err != nil {
			t.Fatal(err)
		}
	}
	// check compares the queue of a lock with the attempts.
	check := func(t *testing.T, queue ...*lock) {
		t.Helper()
		if nodes := children(t, c, s, queue[0].request.Name); len(nodes) != len(queue) {
			t.Errorf("nodes %q, want %d", nodes, len(queue))
		}
		for _, l := range queue {
			if _, stat, err := c.Get(l.path); err != nil || stat.Czxid != l.czxid {
				t.Errorf("%s has the number %d, but the server says %+v, %v", l.path, l.czxid, stat, err)
			}
		}
	}

	t.Run("each caller gets its own result", func(t *testing.T) {
		free, held, released := attempt("free"), mustAcquire(t, s, "held"), mustAcquire(t, s, "released")
		waiter := s.newLock("held")
		run(t, leaves(t, released, nil), joins(t, waiter, false), joins(t, free, true))
		if free.czxid != waiter.czxid {
			t.Errorf("the nodes were created in the transactions %d and %d, want one", free.czxid, waiter.czxid)
		}
		check(t, free)
		check(t, held, waiter)
		mustBeEmpty(t, c, s, "released")
	})
	t.Run("one lock twice", func(t *testing.T) {
		first, second := attempt("twice"), attempt("twice")
		run(t, joins(t, first, true), joins(t, second, false))
		check(t, first, second)
		mustRelease(t, first)
		mustFollow(t, receive(t, waiting(t, soon(t), second)), first.czxid)
	})
	t.Run("one operation fails", func(t *testing.T) {
		gone := mustAcquire(t, s, "gone")
		if err := c.Delete(gone.path, -1); err != nil {
			t.Fatal(err)
		}
		forbidden := attempt("forbidden")
		if _, err := c.SetACL(forbidden.dir, zk.WorldACL(zk.PermRead|zk.PermAdmin), -1); err != nil {
			t.Fatal(err)
		}
		for i, culprit := range []func() error{
			leaves(t, gone, driver.ErrNotHeld),
			joins(t, s.newLock("no directory"), true),
			func() error { return want("Enqueue", joins(t, forbidden, false)(), zk.ErrNoAuth) },
		} {
			before, after := mustAcquire(t, s, "before"), attempt(fmt.Sprint("after", i))
			run(t, leaves(t, before, nil), culprit, joins(t, after, true))
			mustBeEmpty(t, c, s, "before")
			check(t, after)
		}
	})
	t.Run("new names", func(t *testing.T) {
		a, b, second := s.newLock("new a"), s.newLock("new b"), s.newLock("new a")
		guessNew := func(call func() error) func() error { return func() error { expectDirs(s, true); return call() } }
		run(t, guessNew(joins(t, a, true)), joins(t, b, true), joins(t, second, false))
		if a.czxid != b.czxid {
			t.Errorf("the nodes were created in the transactions %d and %d, want one", a.czxid, b.czxid)
		}
		check(t, a, second)
		check(t, b)
	})
	t.Run("too large", func(t *testing.T) {
		var locks []*lock
		var calls []func() error
		for i := range 3 {
			l := attempt(fmt.Sprint("large", i))
			l.request.Metadata = strings.Repeat("x", 400_000)
			locks, calls = append(locks, l), append(calls, joins(t, l, true))
		}
		before := mustConn(t, s)
		run(t, calls...)
		if before.Err() != nil {
			t.Error("the server has closed the connection")
		}
		for _, l := range locks {
			mustRelease(t, l)
		}
	})
}

// The reply to a batch is lost or spoiled, whether or not the server has applied it.
// Like distlock, each caller repeats its call until the outcome is known.
func TestBatchReplySpoiled(t *testing.T) {
	addr, p, sp := single(t), new(tap), new(spoiler)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := sp.dial(ctx, network, addr)
		return &tapped{Conn: c, tap: p}, err
	}}, addr)
	c := operator(t, addr)
	twice := func(call func() error) func() error {
		return func() error {
			if call() == nil {
				return nil
			}
			return call()
		}
	}
	for kind, spoil := range map[string]spoil{
		"lost":          replySpoils["lost"],
		"no results":    replySpoils["no results"],
		"no node":       func(r []byte, _ int) []byte { return withCode(r, codeNoNode) },
		"other results": func(r []byte, _ int) []byte { return withBody(r, slices.Repeat(result(opDelete), 3), endOfResults) },
		"half failed": func(r []byte, _ int) []byte {
			failed := slices.Concat(int32s(opError), []byte{0}, int32s(codeNoNode, codeNoNode))
			return withBody(r, result(opDelete), failed, failed, endOfResults)
		},
	} {
		for _, ignored := range []bool{false, true} {
			createDir(t, s, "b")
			a, b := mustAcquire(t, s, "a"), s.newLock("b")
			hits := sp.hits.Load()
			sp.set(&fault{op: opMulti, ignored: ignored, spoil: spoil})
			if err := together(t, s, p, twice(leaves(t, a, nil)), twice(joins(t, b, true))); err != nil || sp.hits.Load() == hits {
				t.Fatalf("%s, ignored %t: %v after %d faults", kind, ignored, err, sp.hits.Load()-hits)
			}
			mustRelease(t, b)
			mustBeEmpty(t, c, s, "a")
			mustBeEmpty(t, c, s, "b")
		}
	}
}
