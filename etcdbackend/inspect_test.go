package etcdbackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
)

func (r *rig) inspect(name string) driver.Info {
	r.t.Helper()
	info, err := r.Inspect(bounded(r.t), name)
	if err != nil {
		r.t.Fatalf("Inspect(%q): %v", name, err)
	}
	return info
}

// labelled returns an attempt with the given metadata. It ignores a loss.
func (r *rig) labelled(name, metadata string) *lock {
	l := r.lockLost(name, func(error) {})
	l.req.Metadata = metadata
	return l
}

// put writes a key directly, as another program would.
func (r *rig) put(key, value string, opts ...clientv3.OpOption) {
	r.t.Helper()
	if _, err := r.cli.Put(r.t.Context(), key, value, opts...); err != nil {
		r.t.Fatal(err)
	}
}

func TestInspect(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	for _, name := range []string{"a", "a/", "a/b", "a%2Fb", ".", "größer 7", "\x00\n", strings.Repeat("%", 512)} {
		if info := r.inspect(name); info != (driver.Info{}) {
			t.Errorf("%q is free, but Inspect returned %+v", name, info)
		}
		r.put(r.dir(name)+"note", "a key without a lease is not a contender")
		before := time.Now().Truncate(time.Millisecond)
		metadata := fmt.Sprintf("holder of %q", name)
		l := r.labelled(name, metadata)
		number := acquire(t, l)
		after := time.Now()
		time.Sleep(2 * time.Millisecond)
		for range 2 {
			p.queue(name)
		}
		info := p.inspect(name)
		if info.Requested.Before(before) || info.Requested.After(after) {
			t.Errorf("%q: requested at %v, want %v to %v", name, info.Requested, before, after)
		}
		info.Requested = time.Time{}
		if want := (driver.Info{Number: number, Metadata: metadata, Waiters: 2}); info != want {
			t.Errorf("%q: %+v, want %+v", name, info, want)
		}
	}
}

func TestRemove(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p := r.peer()
	remove := func(number uint64) error { return p.Remove(bounded(t), "a/b", number) }
	old := acquire(t, r.labelled("a/b", ""))
	wantErr(t, "Remove of another lock", p.Remove(bounded(t), "a", old), driver.ErrNotHeld)
	next, last := r.queue("a/b"), r.queue("a/b")
	if err := remove(old); err != nil {
		t.Fatal(err)
	}
	number := granted(t, next, soon)
	wantErr(t, "Remove of an earlier holder", remove(old), driver.ErrNotHeld)
	wantErr(t, "Remove of a waiter", remove(uint64(last.revision)), driver.ErrNotHeld)
	if info := p.inspect("a/b"); info.Number != number || info.Waiters != 1 {
		t.Errorf("after refused removals: %+v", info)
	}
	waiting(t, last)
	release(t, next.lock)
	release(t, last.lock)
	wantErr(t, "Remove of a free lock", remove(number), driver.ErrNotHeld)
}

// The lock passes to another holder between the two requests of Remove.
func TestReleaseDuringRemove(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	l := r.take("a")
	p.tap.once("Txn", fault{kind: slowRequest, between: func() { release(t, l); r.take("a") }})
	wantErr(t, "Remove", p.Remove(bounded(t), "a", uint64(l.revision)), driver.ErrNotHeld)
	p.refused("a")
}

func TestRemoveReplyLost(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	number := acquire(t, r.labelled("a", ""))
	p.tap.once("Txn", fault{kind: loseReply, err: status.Error(codes.Unavailable, "lost by the test")})
	if err := p.Remove(bounded(t), "a", number); err != nil {
		t.Errorf("Remove: %v, want nil, since the first copy of the request has removed the key", err)
	}
	p.take("a")
}

// A late copy of the acquire request does not give the lock back to the removed owner.
func TestRemovedKeyIsNotPutAgain(t *testing.T) {
	r := newRig(t)
	for _, queue := range []bool{false, true} {
		l := r.labelled("a", "")
		hold, done := make(chan struct{}), make(chan struct{})
		r.tap.onAcquire(fault{kind: lateRequest, wait: hold, done: done, err: status.Error(codes.Unavailable, "lost by the test")})
		if err := tryOnce(t, l, queue); err != nil {
			t.Fatal(err)
		}
		if err := r.peer().Remove(bounded(t), "a", uint64(l.revision)); err != nil {
			t.Fatal(err)
		}
		close(hold)
		<-done
		if keys := r.entries("a"); len(keys) > 0 {
			t.Errorf("queue: %t: the removed owner has the lock again: %v", queue, keys)
		}
		abandon(t, l)
	}
}

// The error of a failed attempt contains the metadata of the holder, not of a waiter.
func TestHeldErrorNamesHolder(t *testing.T) {
	r := newRig(t)
	p := r.peer()
	heldBy := func() string {
		t.Helper()
		_, err := p.lock("a").Acquire(bounded(t))
		held, ok := errors.AsType[*driver.HeldError](err)
		if !ok {
			t.Fatalf("Acquire: %v, want a HeldError", err)
		}
		return held.Metadata
	}
	l := r.labelled("a", "the holder, größer 7")
	acquire(t, l)
	r.queue("a")
	p.tap.reset()
	if got := heldBy(); got != "the holder, größer 7" {
		t.Errorf("held by %q", got)
	}
	if got := fmt.Sprint(p.tap.counts()); got != "map[Txn:1]" {
		t.Errorf("a failed Acquire sent %s, want one transaction", got)
	}
	release(t, l)
	if got := heldBy(); got != "test" {
		t.Errorf("held by %q, want the next waiter", got)
	}

	// A key without a lease is not the holder's.
	r.put(r.dir("b")+"note", "user's")
	acquire(t, r.lock("b"))
	_, err := r.lock("b").Acquire(bounded(t))
	if held, ok := errors.AsType[*driver.HeldError](err); !ok || held.Metadata != "" {
		t.Errorf("Acquire: %#v, want a HeldError without metadata", err)
	}
}

// Inspect and Remove also work if the holder uses concurrency.Mutex. They need no more
// permissions than locks, even if the holder's lease has keys that this user may not
// write.
func TestHolderWithConcurrencyMutex(t *testing.T) {
	t.Parallel()
	c, root := withAuth(t)
	r := newRigOn(t, c.Addrs(), "x/", as("u"))
	s, err := concurrency.NewSession(root)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if _, err := root.Put(t.Context(), "elsewhere", "", clientv3.WithLease(s.Lease())); err != nil {
		t.Fatal(err)
	}
	m := concurrency.NewMutex(s, strings.TrimSuffix(r.dir("a"), "/"))
	if err := m.Lock(bounded(t)); err != nil {
		t.Fatal(err)
	}
	w := r.queue("a")
	number := uint64(m.Header().Revision)
	if info := r.inspect("a"); info != (driver.Info{Number: number, Waiters: 1}) {
		t.Errorf("%+v, want number %d and 1 waiter", info, number)
	}
	if _, err := root.Put(t.Context(), m.Key(), "2 lines\nof text", clientv3.WithIgnoreLease()); err != nil {
		t.Fatal(err)
	}
	if info := r.inspect("a"); info != (driver.Info{Number: number, Metadata: "2 lines\nof text", Waiters: 1}) {
		t.Errorf("%+v, want the whole value as metadata", info)
	}
	if err := r.Remove(bounded(t), "a", number); err != nil {
		t.Fatal(err)
	}
	granted(t, w, soon)

	// The holder uses this package, but is another user.
	p := newRigOn(t, c.Addrs(), "x/", as("root"))
	if err := r.Remove(bounded(t), "b", acquire(t, p.labelled("b", ""))); err != nil {
		t.Fatal(err)
	}
	r.take("b")
}

func TestValue(t *testing.T) {
	at := time.Date(2026, 7, 14, 9, 26, 53, 589_000_000, time.UTC)
	for _, metadata := range []string{"", "host=web-7 pid=4711", " a  b ", "2026-01-01T00:00:00Z", "größer\n"} {
		value := entryValue(at.In(time.FixedZone("", 3600)), metadata)
		if want := "2026-07-14T09:26:53.589Z " + metadata; value != want {
			t.Errorf("value %q, want %q", value, want)
		}
		if since, got := parseValue([]byte(value)); !since.Equal(at) || got != metadata {
			t.Errorf("%q: %v, %q", value, since, got)
		}
	}
	for _, foreign := range []string{"", " ", "web-7", "2026-07-14 09:26", "1752485213 web-7"} {
		if since, got := parseValue([]byte(foreign)); !since.IsZero() || got != foreign {
			t.Errorf("%q: %v, %q", foreign, since, got)
		}
	}
}
