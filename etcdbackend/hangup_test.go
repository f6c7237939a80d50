package etcdbackend

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/internal/share"
)

// distantRig returns a rig that has seen a slow reply.
func distantRig(t *testing.T) *rig {
	r := newRig(t)
	r.tap.onAcquire(fault{kind: slowReply, between: func() { time.Sleep(50 * time.Millisecond) }})
	release(t, r.take("warm-up"))
	return r
}

// hangUp calls Enqueue, and cancels it during the put that follows those with the given faults.
// That put goes on when the test calls proceed.
func (r *rig) hangUp(l *lock, faults ...fault) (proceed func()) {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.t.Context())
	wait := make(chan struct{})
	faults = append(faults, fault{kind: slowRequest, between: func() { cancel(); <-wait }})
	r.tap.set(func(_ string, req any) (f fault) {
		if isAcquire(req) && len(faults) > 0 {
			f, faults = faults[0], faults[1:]
		}
		return f
	})
	_, _, err := l.Enqueue(ctx)
	wantErr(r.t, "Enqueue", err, context.Canceled)
	return func() { close(wait) }
}

// An abort key would cost other callers a second round trip.
func TestHangUpWritesNoAbortKey(t *testing.T) {
	for _, limit := range []int{share.Exclusive, share.Unlimited} {
		r := distantRig(t)
		l := r.lock("a")
		l.limit = limit
		time.AfterFunc(50*time.Millisecond, r.hangUp(l)) // the first deletion overtakes the put
		release(t, l)
		if resp, err := r.cli.Get(bounded(t), l.abortKey()); err != nil || len(resp.Kvs) > 0 || len(r.entries("a")) > 0 {
			t.Errorf("limit %d: abort key: %v, %v; entries: %v", limit, resp, err, r.entries("a"))
		}
	}
}

func TestHangUpFreesTheNameBeforeTheReply(t *testing.T) {
	r, reply := distantRig(t), make(chan struct{})
	defer close(reply)
	ctx, cancel := context.WithCancel(t.Context())
	r.tap.onAcquire(fault{kind: slowReply, between: func() { cancel(); <-reply }})
	l := r.lock("a")
	_, err := l.Acquire(ctx)
	wantErr(t, "Acquire", err, context.Canceled)
	release(t, l)
	if keys := r.entries("a"); len(keys) > 0 {
		t.Errorf("entries: %v", keys)
	}
}

func TestLatePutAfterHangUpHasNoEffect(t *testing.T) {
	for name, giveUp := range map[string]func(*rig, *lock, fault){
		"the only copy": func(r *rig, l *lock, late fault) {
			ctx, cancel := context.WithCancel(t.Context())
			left := make(chan struct{})
			defer close(left)
			r.tap.set(func(string, any) fault {
				r.tap.hook = nil
				cancel()
				<-left
				return late
			})
			_, err := l.Acquire(ctx)
			wantErr(r.t, "Acquire", err, context.Canceled)
		},
		"an earlier copy": func(r *rig, l *lock, late fault) {
			late.err = status.Error(codes.Unavailable, "lost by the test")
			r.hangUp(l, late)()
		},
		"an earlier call": func(r *rig, l *lock, late fault) {
			r.tap.onAcquire(late)
			_ = tryOnce(r.t, l, true)
			r.hangUp(l)()
		},
		"a later call": func(r *rig, l *lock, late fault) {
			r.hangUp(l)()
			eventually(r.t, soon, "the key is there", func() bool { return len(r.entries("a")) == 1 })
			r.tap.onAcquire(late)
			_ = tryOnce(r.t, l, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r, send, done := distantRig(t), make(chan struct{}), make(chan struct{})
			l := r.lock("a")
			giveUp(r, l, fault{kind: lateRequest, wait: send, done: done})
			abandon(t, l)
			close(send)
			<-done
			if keys := r.entries("a"); len(keys) > 0 {
				t.Errorf("entries: %v", keys)
			}
		})
	}
}

// On a server that is too slow for two requests in one call, Release would otherwise never succeed.
func TestRepeatedReleaseAfterHangUpSendsOneRequest(t *testing.T) {
	r := distantRig(t)
	l := r.lock("a")
	ctx, cancel := context.WithCancel(t.Context())
	left := make(chan struct{})
	r.take("a")
	r.tap.onAcquire(fault{kind: loseReply, between: func() { cancel(); <-left }})
	_, err := l.Acquire(ctx)
	wantErr(t, "Acquire", err, context.Canceled)
	close(left)
	wantErr(t, "the first Release", l.Release(ctx), context.Canceled)
	r.tap.reset()
	abandon(t, l)
	if n := r.tap.counts()["Txn"]; n != 1 {
		t.Errorf("the second Release has sent %d transactions", n)
	}
}
