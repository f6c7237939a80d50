package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/worker"
	"example.com/distlock/redisbackend"
)

// A role contains the settings of an actor that a scene can choose.
type role struct {
	TTL          time.Duration // default: longTTL
	Margin       time.Duration // see distlock.WithSafetyMargin
	NodeTimeout  time.Duration // of Redlock; default: 1 s, which allows for a busy machine
	ReplicaAck   redisbackend.ReplicaAck
	Quarantine   time.Duration // of Redis and Redlock; default: none, so that scenes can show what it prevents
	Generation   uint32        // of the fence
	Addrs        []string      // default: all servers of the scene
	Cuttable     bool          // the actor has links that the scene can cut
	ShowRenewals bool
	ShowVotes    bool // of Redlock's nodes
}

const (
	longTTL  = 30 * time.Second // distlock's default
	shortTTL = 3 * time.Second  // for scenes that wait until a lease expires
)

// An actor is a process that does what the scene tells it.
type actor struct {
	s     *stage
	name  string
	addrs []string // of its servers
	view  actorView
	links []*faultproxy.Proxy // one for each server, if the role is Cuttable

	grant   reply // of the call that has acquired the lock
	balance int   // that the actor has read

	process *worker.Process[request, message]
	replies chan reply // closed when the process has ended

	mu     sync.Mutex
	events map[distlock.EventKind][]time.Time
}

// actor starts an actor. If the scene has no servers yet, it borrows some.
func (s *stage) actor(name string, r role) *actor {
	a := &actor{s: s, name: name, replies: make(chan reply, 1), events: make(map[distlock.EventKind][]time.Time)}
	r.TTL, r.NodeTimeout = cmp.Or(r.TTL, longTTL), cmp.Or(r.NodeTimeout, time.Second)
	su := &setup{role: r, Name: name, Lock: s.name, Backend: s.backend, Prefix: s.layout().Prefix, Database: s.db.path}
	if s.backend != "" {
		if s.servers == nil {
			s.borrowServers()
		}
		if su.Addrs == nil {
			su.Addrs, su.Databases = s.servers.addrs, s.servers.databases
		}
	}
	a.addrs, a.view = su.Addrs, actorView{Name: name, State: running, Belief: idle, Generation: r.Generation}
	if r.Cuttable {
		su.Addrs = slices.Clone(su.Addrs)
		for i, addr := range su.Addrs {
			a.links = append(a.links, s.proxy(addr))
			su.Addrs[i] = a.links[i].Addr()
		}
	}
	if s.sabotage != nil {
		s.sabotage(su)
	}
	su.WarmUp = fmt.Sprintf("%s-warm-up-%d", s.name, len(s.warmUps))
	s.warmUps = append(s.warmUps, su.WarmUp)
	a.start()
	ready := a.call(request{Op: opSetup, Setup: su})
	if ready.Err != "" {
		err := fmt.Errorf("process %s cannot use the servers: %s", name, ready.Err)
		if s.servers != nil && s.servers.members == nil {
			s.pool.giveUp(s.backend, err)
		}
		s.must(err)
	}
	if ready.ValidUntil.Sub(ready.End) > r.TTL {
		s.note("These servers give %s a longer lease than the %s that it asks for.", name, short(r.TTL))
	}
	s.readDatabase("")
	s.update(func() {
		// A new process replaces an earlier one of the same name.
		s.cast = append(slices.DeleteFunc(s.cast, func(b *actor) bool { return b.name == name }), a)
		s.sendFrame(time.Now(), nil)
	})
	return a
}

// actors starts an actor with the default role for each name.
func (s *stage) actors(names ...string) []*actor {
	actors := make([]*actor, len(names))
	for i, name := range names {
		actors[i] = s.actor(name, role{})
	}
	return actors
}

func (a *actor) start() {
	var err error
	a.process, err = worker.Start(worker.Self(ActorCommand), worker.JSON[request, message]())
	a.s.must(err)
	go a.listen()
	a.s.cleanup(func() error {
		a.stop()
		if err := a.process.Wait(); err != nil && !errors.Is(err, worker.ErrKilled) {
			return a.crash()
		}
		return nil
	})
}

// listen handles the messages of the process until it has ended.
func (a *actor) listen() {
	defer close(a.replies)
	for {
		m, err := a.process.Receive(context.Background())
		if err != nil {
			return
		}
		a.s.update(func() { a.follow(&m) })
		if m.Line.Text != "" {
			a.s.tell(m.Line.Kind, m.Line.Who, "%s", m.Line.Text)
		}
		if m.Event != 0 {
			a.mu.Lock()
			a.events[m.Event] = append(a.events[m.Event], m.At)
			a.mu.Unlock()
		}
		if m.Reply != nil {
			a.replies <- *m.Reply
		}
	}
}

// stop kills the process and waits until it has ended.
func (a *actor) stop() {
	_ = a.process.Kill() // the cleanup reports a crash
	for open := true; open; {
		_, open = <-a.replies
	}
	a.setState(dead)
}

func (a *actor) crash() error {
	return fmt.Errorf("process %s ended unexpectedly: %w", a.name, cmp.Or(a.process.Wait(), errors.New("exit status 0")))
}

// begin sends a request. Call finish before the next one.
func (a *actor) begin(req request) {
	_ = a.process.Send(req) // if the process has ended, finish reports why
}

// finish waits for the reply to begin.
func (a *actor) finish() reply { return a.alive(receive(a.s, a.replies)) }

// alive ends the scene if r comes from the closed channel of a process that has ended.
func (a *actor) alive(r reply) reply {
	if r.End.IsZero() {
		a.s.must(a.crash())
	}
	return r
}

func (a *actor) call(req request) reply {
	a.begin(req)
	r := a.finish()
	switch {
	case r.is(fence.ErrStale):
		a.s.readDatabase(a.name)
	case req.Op == opRead, req.Op == opWrite, req.Op == opPay:
		a.s.readDatabase("")
	}
	return r
}

// succeeded ends the scene if r has an error.
func (a *actor) succeeded(r reply) reply {
	a.s.expect(r.Err == "", "%s: %s", a.name, r.Err)
	return r
}

// must makes a call that must succeed.
func (a *actor) must(req request) reply { return a.succeeded(a.call(req)) }

// mustFail makes a call that must fail with one of the sentinels.
func (a *actor) mustFail(req request, want error) {
	r := a.call(req)
	a.s.expect(r.is(want), "%s should get the error %q, but got %s", a.name, want, cmp.Or(r.Err, "none"))
}

func (r reply) is(sentinel error) bool { return slices.Contains(r.Is, sentinel.Error()) }
func (r reply) took() time.Duration    { return r.End.Sub(r.Begin) }

// together lets all actors serve req at the same time, and returns the sum of their results.
func together(actors []*actor, req request) (sum int) {
	for _, a := range actors {
		a.begin(req)
	}
	for _, a := range actors {
		sum += a.succeeded(a.finish()).N
	}
	return sum
}

// times returns when the actor had events of a kind.
func (a *actor) times(kind distlock.EventKind) []time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.events[kind])
}

// The methods below are the steps of scenes. They check the result and show it.

func (a *actor) say(format string, args ...any) { a.s.say(a.name, format, args...) }

func (a *actor) tell(k kind, format string, args ...any) { a.s.tell(k, a.name, format, args...) }

// beginWaiting shows that the actor is about to ask for the lock.
func (a *actor) beginWaiting(text string) {
	a.believe(waiting, reply{})
	a.tell(kindRequest, "%s", text)
}

// lock acquires the lock, with renewal.
func (a *actor) lock() { a.granted(a.call(request{Op: opLock, Wait: patience}), "") }

// lease acquires the lock for a fixed time.
func (a *actor) lease(d time.Duration) {
	a.granted(a.call(request{Op: opLock, Wait: patience, Lease: d}), " for "+short(d)+", without renewal")
}

// wait acquires a lock that is not free yet.
func (a *actor) wait() {
	a.beginWaiting("waits for the lock")
	a.lock()
}

func (a *actor) granted(r reply, how string) {
	a.grant = a.succeeded(r)
	a.believe(holding, r)
	if a.s.attack {
		how += ", token " + r.Token.String()
		if first := a.s.firstHolder; first == nil {
			a.s.firstHolder = a
		} else {
			relation := [...]string{"SMALLER than", "EQUAL to", "larger than"}[1+cmp.Compare(r.Token, first.grant.Token)]
			how += fmt.Sprintf(" (%s %s's)", relation, first.name)
		}
	}
	a.tell(kindReply, "gets the lock%s", how)
}

// try calls TryLock until the servers give an answer, and reports whether it has the lock.
func (a *actor) try() bool {
	var r reply
	a.s.until("the servers answer "+a.name, func() bool {
		r = a.call(request{Op: opTry})
		return r.Err == "" || r.is(distlock.ErrHeld)
	})
	if r.Err == "" {
		a.granted(r, "")
	}
	return r.Err == ""
}

// refused asks for the lock, and must not get it.
func (a *actor) refused() {
	a.s.expect(!a.try(), "%s got a lock that should be taken", a.name)
	a.tell(kindRequest, "asks for the lock and is refused")
}

// giveUp waits for the lock for d, and must not get it.
func (a *actor) giveUp(d time.Duration) {
	a.beginWaiting("waits for the lock, at most " + short(d))
	a.mustFail(request{Op: opLock, Wait: d}, distlock.ErrHeld)
	a.believe(idle, reply{})
	a.say("gives up: the lock is still taken")
}

// check asks distlock whether the lock is held. It must say yes.
func (a *actor) check() {
	a.must(request{Op: opCheck})
	a.say("checks its lock: held, as far as it can know")
}

func (a *actor) unlock() {
	a.believe(idle, reply{})
	a.tell(kindRequest, "releases the lock")
	a.must(request{Op: opUnlock})
}

// waitOut waits for the lock of a holder that does not release it.
func (a *actor) waitOut(holder *actor) {
	a.wait()
	a.s.expect(a.grant.End.After(holder.grant.ValidUntil), "%s got the lock before %s's lease was over", a.name, holder.name)
}

// lost waits for the loss signal, and returns when it fired.
func (a *actor) lost() time.Time {
	a.s.until(a.name+" gets the loss signal", func() bool { return len(a.times(distlock.EventLost)) > 0 })
	return a.times(distlock.EventLost)[0]
}

func (a *actor) kill() {
	a.stop()
	a.s.fault("%s crashes (SIGKILL)", a.name)
}

func (a *actor) freeze() {
	a.s.must(a.process.Freeze())
	a.setState(frozen)
	a.s.fault("%s freezes (SIGSTOP), as in a long garbage collection", a.name)
}

func (a *actor) thaw() {
	a.setState(running)
	a.say("wakes up (SIGCONT)")
	a.s.must(a.process.Thaw())
}

func (a *actor) cutOff() { a.cut(a.links, "the lock servers") }

func (a *actor) cut(links []*faultproxy.Proxy, to string) {
	each(links, (*faultproxy.Proxy).Cut)
	a.s.fault("the network drops everything between %s and %s", a.name, to)
}

// each causes or ends a fault on each link.
func each(links []*faultproxy.Proxy, fault func(*faultproxy.Proxy)) {
	for _, link := range links {
		fault(link)
	}
}
