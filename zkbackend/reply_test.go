package zkbackend

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

var spoilSeeds = flag.Uint64("spoil.seeds", uint64(expect.Rounds(2)), "how often TestSpoiledReplies tries each kind of reply")

// A trial makes the calls of a driver while replies are spoiled, and compares what they report
// with the state of the server.
type trial struct {
	*testing.T
	spoiler
	rand   *rand.Rand
	kind   string // key of replySpoils
	server *zk.Conn
}

// call calls f with a fault for one of the operations, and sometimes with another fault for
// the next connection. Like distlock, it calls f again until the outcome is known.
func (t *trial) call(name string, want error, f func(context.Context) error, ops ...int32) {
	t.Helper()
	pick := func(n int) int { return t.rand.IntN(n) }
	reply := func(ops ...int32) *fault {
		return &fault{op: ops[pick(len(ops))], ignored: pick(2) == 0, spoil: replySpoils[t.kind], variant: pick(1000)}
	}
	first := reply(ops...)
	if first.op == opGetData {
		first.skip = pick(2) // a new connection reads the version first
	}
	handshake := slices.Sorted(maps.Keys(handshakeSpoils))[pick(len(handshakeSpoils))]
	switch pick(6) {
	case 0:
		t.set(first, &fault{op: opHandshake, spoil: handshakeSpoils[handshake], variant: pick(1000)})
	case 1:
		t.set(first, reply(opDial, opAuth, opGetData, opSetData, opGetChildren2, opSetWatches))
	default:
		t.set(first)
	}
	defer t.set()
	ctx := soon(t)
	err := f(ctx)
	for err != nil && !errors.Is(err, driver.ErrHeld) && !errors.Is(err, driver.ErrNotHeld) && !task.IsPermanent(err) && ctx.Err() == nil {
		err = f(ctx)
	}
	if !errors.Is(err, want) {
		t.Fatalf("%s: %v, want %v", name, err, want)
	}
}

// stat returns the true state of a node, which is zero if the node does not exist.
func (t *trial) stat(path string) *zk.Stat {
	t.Helper()
	_, stat, err := t.server.Exists(path)
	if err != nil {
		t.Fatal(err)
	}
	return stat
}

func (t *trial) check(ok bool, problem string) {
	t.Helper()
	if !ok {
		t.Fatal(problem)
	}
}

func (t *trial) run(b *backend) {
	var opened driver.Session
	t.call("OpenSession", nil, func(ctx context.Context) (err error) {
		opened, _, err = b.OpenSession(ctx, longTTL)
		return err
	}, opAuth, opGetData, opCreate, opCreateContainer, opMulti)
	s := opened.(*session)
	heartbeat := b.tree.heartbeat(s.ID())
	t.check(t.stat(heartbeat).EphemeralOwner == s.ID() && s.Expiry().TTL == longTTL, "the server has not opened this session")

	var number uint64
	acquire := func(l *lock) func(context.Context) error {
		return func(ctx context.Context) (err error) { number, err = l.Acquire(ctx); return err }
	}
	holds := func(l *lock) bool {
		return int(t.stat(l.dir).NumChildren) == len(l.paths()) && t.stat(l.path).Czxid == int64(number)
	}
	l := s.newLock("a")
	l.request.Metadata = "holder"
	t.call("Acquire", nil, acquire(l), opMulti)
	t.check(holds(l), "Acquire has not acquired the lock with this number")
	t.call("Acquire of a held lock", driver.ErrHeld, acquire(s.newLock("a")), opMulti, opGetChildren2, opDelete)
	t.check(int(t.stat(l.dir).NumChildren) == len(l.paths()), "a refused attempt has left its node")

	before := t.stat(heartbeat).Mzxid
	t.call("Renew", nil, func(ctx context.Context) error { _, err := s.Renew(ctx); return err }, opSetData)
	t.check(t.stat(heartbeat).Mzxid > before, "Renew has not written a heartbeat")

	mark := func(ctx context.Context) error { return l.Mark(ctx, time.Hour) }
	t.call("Mark", nil, mark, opMulti)
	t.check(t.stat(b.tree.marks("a")).NumChildren > 0, "Mark has not left a mark")
	var done bool
	t.call("Marked", nil, func(ctx context.Context) (err error) { done, err = l.Marked(ctx); return err }, opGetChildren2)
	t.check(done, "Marked has missed the mark")

	next := s.newLock("a")
	var granted bool
	t.call("Enqueue", nil, func(ctx context.Context) (err error) { _, granted, err = next.Enqueue(ctx); return err }, opMulti, opGetChildren2)
	t.check(!granted, "two holders at once: Enqueue has granted a held lock")
	var info driver.Info
	t.call("Inspect", nil, func(ctx context.Context) (err error) { info, err = b.Inspect(ctx, "a"); return err }, opGetChildren2, opGetData)
	node := t.stat(l.path)
	t.check(info == driver.Info{Number: uint64(node.Czxid), Metadata: "holder", Requested: time.UnixMilli(node.Ctime), Waiters: 1}, fmt.Sprintf("Inspect: %+v", info))

	t.call("Remove", nil, func(ctx context.Context) error {
		if t.stat(l.path).Czxid == 0 { // by a call that has returned an error
			return nil
		}
		return b.Remove(ctx, "a", info.Number)
	}, opGetChildren2, opGetData, opDelete)
	t.check(t.stat(l.path).Czxid == 0, "Remove has left the node")
	t.call("Mark of a lost lock", driver.ErrNotHeld, mark, opMulti)
	t.call("Wait", nil, func(ctx context.Context) (err error) { number, err = next.Wait(ctx); return err }, opGetChildren2)
	t.check(holds(next), "Wait has not acquired the lock with this number")

	t.call("Release", nil, next.Release, opDelete)
	t.check(t.stat(l.dir).NumChildren == 0, "Release has left the node")
	t.call("End", nil, s.End, opCloseSession)
	t.check(t.stat(heartbeat).Czxid == 0, "End has not ended the session")
	t.check(t.hits.Load() >= 8, "too few replies were spoiled")
}

// Whatever a call reports must be true at the server, however the replies are spoiled.
func TestSpoiledReplies(t *testing.T) {
	tier.Slow(t)
	addr := single(t)
	server := operator(t, addr)
	for seed := range *spoilSeeds {
		var wg sync.WaitGroup // trials spend most of their time in the pauses between connections
		for i, kind := range slices.Sorted(maps.Keys(replySpoils)) {
			wg.Go(func() {
				t.Run(fmt.Sprint(kind, "/", seed), func(t *testing.T) {
					tr := &trial{T: t, rand: rand.New(rand.NewPCG(seed, uint64(i))), kind: kind, server: server}
					tr.run(newHastyBackend(t, &Options{
						Root: testRoot(t), Dial: tr.dial, Auth: []Auth{{"digest", []byte("user:secret")}}, ACL: zk.WorldACL(zk.PermAll),
					}, addr))
				})
			})
		}
		wg.Wait()
	}
}

func TestSpoiledHandshake(t *testing.T) {
	spoils := maps.Clone(handshakeSpoils)
	spoils["expired before it began"] = func(r []byte, _ int) []byte { clear(r[4:16]); return r }
	for name, spoil := range spoils {
		t.Run(name, func(t *testing.T) {
			p := new(spoiler)
			p.set(&fault{op: opHandshake, always: true, spoil: spoil})
			b := newTestBackend(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
			if err := b.Check(soon(t)); err == nil || errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("Check: %v", err)
			}
		})
	}
	t.Run("another session is resumed", func(t *testing.T) {
		p := new(spoiler)
		s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
		p.set(&fault{op: opHandshake, spoil: func(r []byte, _ int) []byte { r[15]++; return r }})
		if err := s.backend.ensemble.Expire(soon(t), s.Session); !mentions(err, "invalid reply") {
			t.Errorf("resuming: %v", err)
		}
	})
}

// refusal returns a fault in which the server refuses a request with an unexpected error.
func refusal(op int32) *fault {
	return &fault{op: op, ignored: true, spoil: func(r []byte, _ int) []byte { return withCode(r, codeSystemError) }}
}

// The server refuses to watch a holder's node. The holder must still learn of its deletion.
func TestRefusedWatchOfHolder(t *testing.T) {
	for name, code := range map[string]int32{"system error": codeSystemError, "no permission": -102} {
		t.Run(name, func(t *testing.T) {
			addr, p := single(t), new(spoiler)
			s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr)
			first := fault{op: opGetChildren2, ignored: true, spoil: func(r []byte, _ int) []byte { return withCode(r, code) }}
			second := first
			p.set(&first, &second)
			l, lost := acquireWithMetadata(t, s, "a", "")
			if err := operator(t, addr).Delete(l.path, -1); err != nil {
				t.Fatal(err)
			}
			receive(t, lost)
		})
	}
}

// Nor may a session be renewed unless the server has confirmed the watches of its new connection.
func TestRefusedWatchesAfterReconnect(t *testing.T) {
	addr, p := single(t), new(spoiler)
	s, c := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr), operator(t, addr)
	l, lost := acquireWithMetadata(t, s, "a", "")
	forbidList(t, c, l.dir) // so that only the watch can report the loss
	awaitOwnWatches(t, s)
	for _, f := range []*fault{refusal(opSetWatches), {op: opSetWatches, spoil: func([]byte, int) []byte { return int32s(-2, 0, 0, 0) }}} { // the reply to a ping
		before, hits := mustConn(t, s), p.hits.Load()
		p.set(f, &fault{op: opSetWatches, spoil: func(r []byte, _ int) []byte { return r }})
		hangUp(t, before)
		if mustRenew(t, s); p.hits.Load()-hits != 2 {
			t.Errorf("the session was renewed after %d requests for its watches, want 2", p.hits.Load()-hits)
		}
	}
	if err := c.Delete(l.path, -1); err != nil {
		t.Fatal(err)
	}
	receive(t, lost)
}

// The nodes of a waiter and its predecessor are gone, but the server confirms only one of the
// two. The driver asks for them in any order, so the test tries both.
func TestRefusedWatchOfWaiter(t *testing.T) {
	addr, root, p := single(t), testRoot(t), new(spoiler)
	s, rival, c := newSessionWith(t, &Options{Root: root, Dial: p.dial}, addr), newSession(t, root, addr), operator(t, addr)
	for i := range 8 {
		held, l := mustAcquire(t, rival, "a"), mustEnqueue(t, s, "a")
		deleteNodes(t, c, l)
		mustRelease(t, held)
		held = mustAcquire(t, rival, "a")
		f := refusal(opGetChildren2)
		f.skip = i % 2
		p.set(f)
		for range 2 {
			if _, err := l.Wait(soon(t)); err == nil {
				t.Fatal("two holders at once: Wait has granted the lock without a node")
			}
		}
		mustRelease(t, held)
	}
}

// The driver gives up a session whose timeout was reduced. Its locks stay until End, so that the holders can stop.
func TestReducedTimeoutKeepsRivalsOut(t *testing.T) {
	addr, p := single(t), new(spoiler)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, addr)
	_, lost := acquireWithMetadata(t, s, "a", "")
	p.set(&fault{op: opHandshake, always: true, spoil: func(r []byte, _ int) []byte { copy(r[4:], int32s(5000)); return r }})
	mustConn(t, s).Close()
	if err := receive(t, lost); !errors.As(err, new(lease.RemainsError)) {
		t.Errorf("Lost: %v, which gives the holder no time to stop", err)
	}
	mustBeHeld(t, newSession(t, s.tree.root, addr), "a")
	p.set(refusal(opCloseSession))
	eventually(t, "End returns nil", func() bool { return s.End(soon(t)) == nil })
	mustBeEmpty(t, operator(t, addr), s, "a")
}

// One reply is missing, and later ones keep the connection busy.
func TestSkippedReply(t *testing.T) {
	p := new(spoiler)
	s := newSessionWith(t, &Options{Root: testRoot(t), Dial: p.dial}, single(t))
	l := mustAcquire(t, s, "a")
	p.set(&fault{op: opDelete, spoil: func([]byte, int) []byte { return int32s(-2, 0, 0, 0) }}) // the reply to a ping
	released := make(chan error, 1)
	go func() { released <- l.Release(soon(t)) }()
	eventually(t, "Release returns", func() bool { mustRenew(t, s); return len(released) > 0 })
	if err := <-released; err != nil {
		t.Errorf("Release: %v", err)
	}
}
