package etcdbackend

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A key is used again after its attempt has ended, unless a late request could delete it.
func TestKeysAreUsedAgain(t *testing.T) {
	var k keys
	want := func(n string) {
		t.Helper()
		if key := k.reserve("a-", 1); key != "a-"+n {
			t.Errorf("reserved %s, want a-%s", key, n)
		}
	}
	want("0")
	want("1")
	want("2")
	k.free("a-1", true)
	want("1")
	k.free("a-1", false)
	want("3")
	k.free("a-0", true)
	want("4")
}

// Somebody writes to the key that the next attempt will use. The attempt must take another
// one: the old key is older than the holder's.
func TestForeignDataInOwnKey(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	put := func() {
		l := r.take("a")
		release(t, l)
		if _, err := r.cli.Put(t.Context(), l.key, "a note"); err != nil {
			t.Fatal(err)
		}
	}
	retry := func(what string, f func(context.Context) error) {
		t.Helper()
		eventually(t, soon, what, func() bool { return f(t.Context()) == nil })
	}
	put()
	held := r.peer().take("a")
	l := r.lock("a")
	retry("the attempt joins the queue", func(ctx context.Context) error {
		_, granted, err := l.Enqueue(ctx)
		if granted {
			t.Fatal("two holders at once")
		}
		return err
	})
	w := wait(t, l)
	waiting(t, w)
	release(t, held)
	granted(t, w, soon)
	release(t, l)

	put()
	lost := make(chan error, 1)
	l = r.lockLost("a", func(err error) { lost <- err })
	retry("the attempt acquires the lock", func(ctx context.Context) error {
		_, err := l.Acquire(ctx)
		return err
	})
	if _, err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	eventually(t, soon, "the renewal has checked the lock", func() bool { return !r.unchecked.Load() })
	select {
	case err := <-lost:
		t.Errorf("the lock counts as lost: %v", err)
	case <-time.After(10 * time.Millisecond):
	}
}

// Attempts reuse the keys of earlier ones, since servers visit deleted keys until the next
// compaction. But a key is not used again if a request for it may arrive late.
func TestKeysAreReused(t *testing.T) {
	r := newRig(t)
	next := func() string {
		l := r.take("a")
		r.refused("a")
		release(t, l)
		return l.key
	}
	first := next()
	if key := next(); key != first {
		t.Errorf("the second attempt has the key %s, want %s", key, first)
	}
	l := r.take("a")
	send, done := make(chan struct{}), make(chan struct{})
	r.tap.once("Txn", fault{kind: lateRequest, wait: send, done: done, err: status.Error(codes.Unavailable, "lost by the test")})
	release(t, l)
	l = r.take("a")
	close(send)
	<-done
	if keys := r.entries("a"); len(keys) != 1 {
		t.Errorf("two holders at once: a late release has deleted the key of the next holder")
	}
	release(t, l)
}

// Each key that reserve tries is an allocation.
func TestKeysOfManyReaders(t *testing.T) {
	const readers = 2000
	var k keys
	if allocs := testing.AllocsPerRun(readers, func() { k.reserve("a-", 1) }); allocs > readers/4 {
		t.Errorf("%v allocations for one of %d keys", allocs, readers)
	}
	if k.last > 3*readers {
		t.Errorf("%d keys have numbers up to %d, so few of them will be used again", readers, k.last)
	}
}
