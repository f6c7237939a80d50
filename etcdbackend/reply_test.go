package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
	"example.com/distlock/internal/test/tier"
)

var firstSeed = flag.Uint64("seed", 0, "first seed of TestSpoiledReplies")

// Whatever happens to calls and replies, each result of the driver is either an error with
// an unknown outcome, or true. A second client reads the truth from the server.
//
// A seed fixes the stories and the sequence of faults. The stories run concurrently so that
// they share requests, so the call that a fault hits can vary.
func TestSpoiledReplies(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c, _ := withAuth(t)
	var batches atomic.Int64
	concurrently(t, 8, func(t *testing.T, n uint64) {
		seed := *firstSeed + n
		t.Log("seed", seed)
		var s spoiler
		prefix := fmt.Sprintf("x/%d/", seed)
		r, honest := newDriver(t, c.Addrs(), prefix, as("u"), s.install).withTimeouts(), newRigOn(t, c.Addrs(), prefix, as("root"))
		r.conn.Batcher.Slow = time.Hour // so that calls share requests on a busy machine too
		r.tap.set(func(_ string, req any) fault {
			if isAcquire(req) && len(req.(*etcdserverpb.TxnRequest).Compare) == 0 {
				batches.Add(1)
			}
			return fault{}
		})
		s.start(seed)
		o := oracle{t, r, honest}
		for range 5 {
			o.open()
			o.end()
		}
		o.open()
		concurrently(t, 10, func(t *testing.T, n uint64) {
			oracle{t, r, honest}.story(fmt.Sprint(n), rand.New(rand.NewPCG(seed, n+1)))
		})
		o.share([]int{2, share.Unlimited}[n%2])
		o.end()
	})
	if batches.Load() == 0 {
		t.Error("no request was a batch")
	}
}

// concurrently runs n subtests at once, whatever the flag -parallel says.
func concurrently(t *testing.T, n uint64, f func(*testing.T, uint64)) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { t.Run(fmt.Sprint(i), func(t *testing.T) { f(t, i) }) })
	}
	wg.Wait()
}

// An oracle calls the driver of r, and compares the results with what honest sees.
type oracle struct {
	*testing.T
	r, honest *rig
}

// settle repeats call until its outcome is known, and reports whether it has succeeded.
// refusal is the other outcome that call may have, or nil.
func (o oracle) settle(refusal error, call func(context.Context) error) bool {
	o.Helper()
	ctx, cancel := context.WithTimeout(o.Context(), long/2)
	defer cancel()
	for {
		switch err := call(ctx); {
		case err == nil, errors.Is(err, refusal):
			return err == nil
		case ctx.Err() != nil, errors.Is(err, driver.ErrHeld), errors.Is(err, driver.ErrNotHeld):
			o.Fatal(err)
		}
	}
}

// stored returns the keys that begin with prefix, oldest first.
func (o oracle) stored(prefix string) []*mvccpb.KeyValue {
	o.Helper()
	r, err := o.honest.cli.Get(bounded(o), prefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	if err != nil {
		o.Fatal(err)
	}
	return r.Kvs
}

// ttl returns the TTL that the session's lease has at the server, or 0 if it does not exist.
func (o oracle) ttl() time.Duration {
	o.Helper()
	r, err := o.honest.cli.TimeToLive(bounded(o), o.r.leaseID())
	if err != nil {
		o.Fatal(err)
	}
	return time.Duration(r.GrantedTTL) * time.Second
}

func (o oracle) open() {
	if o.settle(nil, o.r.Check); len(o.stored(o.r.version())) == 0 {
		o.Fatal("Check succeeded, but there is no layout version")
	}
	var s driver.Session
	var e driver.Expiry
	o.settle(nil, func(ctx context.Context) (err error) { s, e, err = o.r.OpenSession(ctx, long); return err })
	o.r.session = s.(*session)
	if ttl := o.ttl(); ttl == 0 || ttl != e.TTL {
		o.Fatalf("OpenSession returned a TTL of %v, but the server has %v", e.TTL, ttl)
	}
	o.renew()
}

func (o oracle) renew() {
	var e driver.Expiry
	o.settle(driver.ErrNotHeld, func(ctx context.Context) (err error) { e, err = o.r.Renew(ctx); return err })
	if ttl := o.ttl(); ttl != e.TTL {
		o.Fatalf("Renew returned a TTL of %v, but the server has %v", e.TTL, ttl)
	}
}

func (o oracle) end() {
	o.settle(nil, func(ctx context.Context) error { return o.r.conn.Revoke(ctx, o.r.leaseID()) })
	if o.ttl() != 0 {
		o.Fatal("the lease counts as revoked, but it exists")
	}
	o.renew()
	o.settle(nil, o.r.End)
}

// story takes one lock from the first attempt to the release.
func (o oracle) story(name string, rng *rand.Rand) {
	var rivals []*lock
	for range rng.IntN(3) {
		rival := o.honest.lock(name)
		if err := tryOnce(o, rival, true); err != nil {
			o.Fatal(err)
		}
		rivals = append(rivals, rival)
	}
	var lost atomic.Bool
	l := o.r.lockLost(name, func(error) { lost.Store(true) })
	var number uint64
	if rng.IntN(3) > 0 {
		number = o.wait(l, rivals)
	} else if !o.settle(driver.ErrHeld, func(ctx context.Context) (err error) { number, err = l.Acquire(ctx); return err }) {
		if queue := o.stored(l.dir); len(queue) == 0 || len(queue) != len(rivals) {
			o.Fatalf("ErrHeld with %d rivals and the queue %v", len(rivals), queue)
		}
		return
	}
	if queue := o.stored(l.dir); len(queue) != 1 || string(queue[0].Key) != l.key || uint64(queue[0].CreateRevision) != number {
		o.Fatalf("two holders at once or tokens out of order: %s has number %d, but the queue is %v", l.key, number, queue)
	}
	if o.settle(nil, o.r.checkLocks); lost.Load() {
		o.Fatal("the lock counts as lost, but its key exists")
	}
	held := rng.IntN(3) > 0
	if !held {
		o.settle(driver.ErrNotHeld, func(ctx context.Context) error { return o.r.Remove(ctx, name, number) })
		o.wantFree("Remove", l)
	}
	o.inspect(name)
	o.mark(l, held)
	if !o.settle(driver.ErrNotHeld, l.Release) && held {
		o.Fatal("Release returned ErrNotHeld for a lock that was held")
	}
	o.wantFree("Release", l)
}

// wait queues l behind rivals, which then leave, the holder last. It returns l's number as
// soon as the driver grants the lock.
func (o oracle) wait(l *lock, rivals []*lock) (number uint64) {
	var granted bool
	o.settle(nil, func(ctx context.Context) (err error) { number, granted, err = l.Enqueue(ctx); return err })
	if granted {
		return number
	}
	var left sync.WaitGroup
	defer left.Wait()
	o.inspect(l.req.Name)
	if len(rivals) > 1 {
		release(o, rivals[1])
		o.settle(nil, func(ctx context.Context) error { return l.findPredecessor(ctx, 0) })
		if l.predecessor == nil {
			return uint64(l.revision)
		}
	}
	if len(rivals) > 0 {
		left.Go(func() {
			if err := rivals[0].Release(bounded(o)); err != nil {
				o.Error(err)
			}
		})
	}
	o.settle(nil, func(ctx context.Context) (err error) { number, err = l.Wait(ctx); return err })
	if queue := o.stored(l.dir); len(queue) > 1 {
		o.Fatalf("two holders at once: Wait has returned, but the queue is %v", queue)
	}
	return number
}

// share queues a sharer between two writers and another sharer. The writers leave, the holder last.
func (o oracle) share(limit int) {
	holder, next, s := o.honest.take("a"), o.honest.lock("a"), o.r.sharer(limit)
	if err := tryOnce(o, next, true); err != nil {
		o.Fatal(err)
	}
	var enter bool
	o.settle(nil, func(ctx context.Context) (err error) { _, enter, err = s.Enqueue(ctx); return err })
	o.honest.joinShared(limit)
	for _, writer := range []*lock{next, holder} {
		for _, woken := range []bool{false, true, false} {
			if !enter {
				o.settle(nil, func(ctx context.Context) (err error) { enter, err = s.check(ctx, woken); return err })
			}
		}
		if enter {
			o.Fatalf("two holders at once: a sharer may enter, but the queue is %v", o.stored(s.dir))
		}
		release(o, writer)
	}
	o.settle(nil, func(ctx context.Context) (err error) { _, err = s.Wait(ctx); return err })
	o.settle(nil, s.Release)
}

func (o oracle) inspect(name string) {
	var got, want driver.Info
	o.settle(nil, func(ctx context.Context) (err error) { got, err = o.r.Inspect(ctx, name); return err })
	if queue := o.stored(o.r.dir(name)); len(queue) > 0 {
		want = driver.Info{Number: uint64(queue[0].CreateRevision), Waiters: len(queue) - 1}
	}
	if got.Number != want.Number || got.Waiters != want.Waiters {
		o.Fatalf("Inspect: %+v, want %+v", got, want)
	}
	var numbers []uint64
	o.settle(nil, func(ctx context.Context) error {
		r := o.r.ReadAll(ctx, []string{"free", name})[1]
		numbers = r.Numbers
		return r.Err
	})
	if cmp.Or(numbers...) != want.Number {
		o.Fatalf("ReadAll: %v, want %d", numbers, want.Number)
	}
}

func (o oracle) mark(l *lock, held bool) {
	set := o.settle(driver.ErrNotHeld, func(ctx context.Context) error { return l.Mark(ctx, long) })
	var seen bool
	o.settle(nil, func(ctx context.Context) (err error) { seen, err = l.Marked(ctx); return err })
	marks := o.stored(o.r.done(l.req.Name))
	if stored := len(marks) > 0 && marks[0].Lease != 0; set != held || seen != held || stored != held {
		o.Fatalf("held: %t, Mark: %t, Marked: %t, stored: %v", held, set, seen, marks)
	}
}

func (o oracle) wantFree(after string, l *lock) {
	if queue := o.stored(l.dir); len(queue) > 0 {
		o.Fatalf("after %s, the queue is %v", after, queue)
	}
}

// A reply that lacks a part of the queue does not grant the lock.
func TestQueueCutShort(t *testing.T) {
	for name, cut := range map[string]func([]*mvccpb.KeyValue) []*mvccpb.KeyValue{
		"first": func(kvs []*mvccpb.KeyValue) []*mvccpb.KeyValue { return kvs[1:] },
		"last":  func(kvs []*mvccpb.KeyValue) []*mvccpb.KeyValue { return kvs[:len(kvs)-1] },
	} {
		t.Run(name, func(t *testing.T) {
			p := newRig(t)
			p.take("a")
			r := newRigOn(t, p.cli.Endpoints(), p.prefix, editReplies(func(r *etcdserverpb.TxnResponse) {
				if queue := r.Responses[len(r.Responses)-1].GetResponseRange(); len(queue.GetKvs()) > 0 {
					queue.Kvs = cut(queue.Kvs)
				}
			}))
			l := p.lock("a")
			if err := tryOnce(t, l, true); err != nil {
				t.Fatal(err)
			}
			if _, granted, err := r.lock("a").Enqueue(bounded(t)); granted || err == nil {
				t.Errorf("Enqueue: %t, %v, want an error", granted, err)
			}
			l.b, l.predecessor = r.backend, nil // read the queue, with r's client
			if _, err := l.Wait(bounded(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("Wait: %v, want an unknown outcome", err)
			}
		})
	}
}

// The library takes all of these watches for one, and sends to a channel that it has closed.
func TestWatchRepliesWithoutID(t *testing.T) {
	t.Parallel()
	p := newRig(t)
	r := newRigOn(t, p.cli.Endpoints(), p.prefix, editReplies(func(r *etcdserverpb.WatchResponse) { r.WatchId = 0 })).withTimeouts()
	concurrently(t, 8, func(t *testing.T, n uint64) {
		for range 5 {
			l := p.take(fmt.Sprint(n))
			w := r.queue(fmt.Sprint(n))
			release(t, l)
			granted(t, w, soon)
			release(t, w.lock)
		}
	})
}

func TestWatchEventWithoutKey(t *testing.T) {
	t.Parallel()
	p := newRig(t)
	var watching atomic.Bool
	r := newRigOn(t, p.cli.Endpoints(), p.prefix, editReplies(func(r *etcdserverpb.WatchResponse) {
		watching.Store(true)
		for _, e := range r.Events {
			e.Kv = nil
		}
	})).withoutPolls()
	l := p.take("a")
	w := r.queue("a")
	eventually(t, soon, "the waiter watches the holder", watching.Load)
	release(t, l)
	granted(t, w, soon)
}
