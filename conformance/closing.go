package conformance

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"example.com/distlock"
)

func closing() []Case {
	return []Case{
		{
			Name:  "close/releases",
			Rule:  "Close releases all locks. Other Clients can acquire them at once, before the TTL expires.",
			waits: true,
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				var names []string
				for i := range 5 {
					names = append(names, e.name(strconv.Itoa(i)))
					e.take(a, names[i])
				}
				e.close(a)
				for _, name := range names {
					e.unlock(e.lock(b, name))
				}
			},
		},
		{
			Name:  "close/running-work",
			Rule:  "Close frees no lock while a function of Do runs under it. It waits 5 s for the function. If that goes on, Close returns an error, and leaves only its lock to expire.",
			waits: true,
			run:   (*env).closeDuringWork,
		},
		{
			Name:  "close/reason",
			Rule:  "Locks that are held when Close is called are lost with ReasonClosed, and their Unlock returns ErrLost.",
			waits: true,
			run: func(e *env) {
				a, name := e.locker(), e.name("x")
				lk := e.take(a, name)
				e.close(a)
				if !isClosed(lk.Lost()) {
					e.Error("Lost() is not closed after Close")
				}
				if le := e.lossNow(lk); le.Reason != distlock.ReasonClosed {
					e.Errorf("loss %+v, want ReasonClosed", le)
				}
				e.wantErr("context.Cause after Close", context.Cause(lk.Context(e.ctx)), distlock.ErrLost)
				e.wantErr("Unlock after Close", lk.Unlock(), distlock.ErrLost)
			},
		},
		{
			Name: "close/ends-waits",
			Rule: "Close ends all waiting calls of Lock with ErrClosed, including those that wait for another goroutine of the same Client.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				var ps []*pending
				for range 4 {
					ps = append(ps, e.wait(e.ctx, b, name))
				}
				e.close(b)
				for _, p := range ps {
					e.wantErr("Lock that waited at Close", p.failed(), distlock.ErrClosed)
				}
				e.held(lk)
			},
		},
		{
			Name: "close/waiters-leave-nothing",
			Rule: "Close removes waiters from queues: when the holder releases the lock, another Client gets it.",
			run: func(e *env) {
				a, b, c, name := e.locker(), e.locker(), e.locker(), e.name("x")
				lk := e.take(a, name)
				p := e.wait(e.ctx, b, name)
				e.close(b)
				_ = p.failed()
				e.unlock(lk)
				e.unlock(e.lock(c, name))
			},
		},
		{
			Name: "close/calls-after-close",
			Rule: "After Close, Lock and TryLock return ErrClosed and acquire nothing.",
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				e.unlock(e.take(a, e.name("warm-up")))
				e.close(a)
				_, err := a.Lock(e.ctx, name)
				e.wantErr("Lock after Close", err, distlock.ErrClosed)
				_, err = a.TryLock(e.ctx, name)
				e.wantErr("TryLock after Close", err, distlock.ErrClosed)
				e.unlock(e.take(b, name))
			},
		},
		{
			Name: "close/unused",
			Rule: "A Client that was never used closes without an error, and then returns ErrClosed.",
			run: func(e *env) {
				l := e.locker()
				e.close(l)
				_, err := l.TryLock(e.ctx, e.name("x"))
				e.wantErr("TryLock after Close", err, distlock.ErrClosed)
			},
		},
		{
			Name:  "close/repeated",
			Rule:  "Close can be called more than once and by several goroutines. Each call returns when the Client is closed.",
			waits: true,
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("x")
				e.take(a, name)
				var wg sync.WaitGroup
				for range 3 {
					wg.Go(func() {
						_ = a.Close() // only the first call reports errors
						if _, err := a.TryLock(e.ctx, name); !errors.Is(err, distlock.ErrClosed) {
							e.Errorf("TryLock after Close: %v, want ErrClosed", err)
						}
					})
				}
				wg.Wait()
				_ = a.Close()
				e.unlock(e.lock(b, name))
			},
		},
		{
			Name:  "close/other-clients-unaffected",
			Rule:  "Close does not affect the locks of other Clients.",
			waits: true,
			run: func(e *env) {
				a, b, c := e.locker(), e.locker(), e.locker()
				e.take(a, e.name("a"))
				theirs := e.take(b, e.name("b"))
				e.close(a)
				e.held(theirs)
				e.refused(c, theirs.Name())
				e.unlock(theirs)
			},
		},
		{
			Name: "close/during-use",
			Rule: "If Close is called while Lock, TryLock and Unlock are running, no lock stays held.",
			run: func(e *env) {
				const goroutines = 6
				a, b := e.locker(), e.locker()
				var wg sync.WaitGroup
				running := make(chan struct{}, goroutines)
				for i := range goroutines {
					name := e.name(strconv.Itoa(i % 3))
					wg.Go(func() {
						for n := 0; ; n++ {
							lk, err := a.Lock(e.ctx, name)
							if err != nil {
								if !errors.Is(err, distlock.ErrClosed) {
									e.Errorf("Lock during Close: %v, want ErrClosed", err)
								}
								return
							}
							if n == 0 {
								running <- struct{}{}
							}
							if err := e.release(lk); err != nil && !errors.Is(err, distlock.ErrLost) {
								e.Errorf("Unlock during Close: %v", err)
							}
						}
					})
				}
				for range goroutines {
					e.await(running, "each goroutine to hold a lock once")
				}
				e.close(a)
				ended := make(chan struct{})
				go func() { wg.Wait(); close(ended) }()
				e.await(ended, "Lock and Unlock to end after Close")
				for i := range 3 {
					e.unlock(e.lock(b, e.name(strconv.Itoa(i))))
				}
			},
		},
		{
			Name:  "close/out-of-reach",
			Rule:  "If the backend cannot be reached, Close still ends waiting calls and reports held locks as lost. It returns within the release timeout, and the locks are free after their TTL.",
			needs: all(partitions),
			waits: true,
			run: func(e *env) {
				a, b, name := e.shortLocker(distlock.WithReleaseTimeout(300*time.Millisecond)), e.locker(), e.name("x")
				other := e.name("other")
				e.take(b, other)
				lk := e.lock(a, name)
				p := e.wait(e.ctx, a, other)
				e.partition(a)
				closed := make(chan struct{})
				go func() { defer close(closed); _ = a.Close() }() // it may return an error
				e.await(closed, "Close to end")
				if err := p.failed(); !errors.Is(err, distlock.ErrClosed) {
					e.Errorf("Lock that waited at Close: %v, want ErrClosed", err)
				}
				e.lost(lk)
				e.unlock(e.lock(b, name))
			},
		},
	}
}

// closeDuringWork closes a Client that has a waiter, a bare lock, a function that stops, and one that does not.
func (e *env) closeDuringWork() {
	a, b := e.locker(), e.locker()
	stops, hangs := e.startWork(a, e.name("stops")), e.startWork(a, e.name("hangs"))
	bare, theirs := e.take(a, e.name("bare")), e.take(b, e.name("theirs"))
	waiter := e.wait(e.ctx, a, theirs.Name())
	stillTaken := func(w *work) {
		e.Helper()
		if lk, err := e.try(e.ctx, b, w.lock.Name()); time.Now().Before(w.validUntil) {
			e.wantRefusal(w.lock.Name(), lk, err)
		}
	}

	var err error
	closed := make(chan struct{})
	go func() { defer close(closed); err = a.Close() }()
	e.await(stops.ctx.Done(), "the context of the work to end")
	e.unlock(e.lock(b, bare.Name())) // so the safety margin is over
	stillTaken(stops)
	stops.finish()
	e.unlock(e.lock(b, stops.lock.Name()))

	e.await(closed, "Close to end")
	if err == nil || !strings.Contains(err.Error(), hangs.lock.Name()) {
		e.unlessStalled().Errorf("Close: %v, want an error that names %q", err, hangs.lock.Name())
	}
	stillTaken(hangs)
	_ = waiter.failed()
	e.unlock(theirs)
	e.unlock(e.lock(e.locker(), theirs.Name()))
}

// work is a function of Do that runs until finish is called, or the case ends.
type work struct {
	ctx        context.Context
	lock       *distlock.Lock
	validUntil time.Time
	finish     func()
}

func (e *env) startWork(l distlock.Locker, name string) *work {
	e.Helper()
	began, finished, returned := make(chan struct{}), make(chan struct{}), make(chan struct{})
	w := &work{finish: sync.OnceFunc(func() { close(finished) })}
	e.Cleanup(func() { w.finish(); <-returned })
	ctx, cancel := context.WithCancel(e.ctx)
	e.Cleanup(cancel)
	go func() {
		defer close(returned)
		_ = distlock.Do(ctx, l, name, func(ctx context.Context, lock *distlock.Lock) error { // Close makes it fail
			w.ctx, w.lock, w.validUntil = ctx, lock, lock.ValidUntil()
			close(began)
			<-finished
			return nil
		})
	}()
	e.await(began, "Do(%q) to call its function", name)
	return w
}

// close closes l and checks that Close returns no error.
func (e *env) close(l *distlock.Client) {
	e.Helper()
	if err := l.Close(); err != nil {
		e.unlessStalled().Errorf("Close: %v", err)
	}
}
