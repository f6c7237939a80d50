// Package cleanup removes from the server what nobody uses any more: locks, places in its queues,
// attempts whose outcome is unknown, and sessions. It sends every release, and delays that of a lost lock
// so that its holders can stop. It retries until the server confirms, the lease must have expired, or Close
// gives up. It calls only the driver's Release and End, and never its users.
package cleanup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

// maxRunning limits concurrent requests. Otherwise an outage could cost a goroutine for each lock.
// fewRunning is the limit after a request has timed out, or the retries would keep a server overloaded.
const maxRunning, fewRunning = 64, 8

const quickReply = time.Second // shows that the server has room for maxRunning again

// ErrUnconfirmed is the error of a release before any request for it has returned.
var ErrUnconfirmed = errors.New("distlock: the server has not confirmed the release yet")

// A Set has the cleanups of a Client. A release that succeeds at once touches its mutex only after a timeout.
type Set struct {
	clock   *clock.Clock
	tasks   *task.Group
	timeout time.Duration // of a caller that waits for a release
	prompt  bool          // see driver.Capabilities
	silent  atomic.Bool   // a request has timed out, so fewRunning applies
	pending atomic.Int64  // how many Cleanups byName has
	retries task.Breaker
	work    task.Tracker // the Cleanups in the state working

	mu      sync.Mutex // also guards the Cleanups and Sessions
	byName  map[string][]*Cleanup
	due     []*Cleanup
	running int
}

// NewSet returns an empty Set.
func NewSet(c *clock.Clock, g *task.Group, timeout time.Duration, prompt bool) *Set {
	return &Set{clock: c, tasks: g, timeout: timeout, prompt: prompt, byName: map[string][]*Cleanup{}}
}

// A Lock is something to release.
type Lock struct {
	Name        string
	TTL         time.Duration
	Handle      driver.Lock
	Valid       clock.Span // until its end nobody else can have acquired the lock
	Session     *Session   // nil if the lock has a lease of its own
	Doubtful    bool       // the server has never answered a request for it
	SessionLost bool       // Session.End was or will be called
	Working     bool       // a function runs under it, so it is not released before that ends; needs a grace
	Late        *task.Late // of a call of Handle that has not returned; nil if there is none
}

// A Cleanup is a release that the server has not confirmed at once. Its fields encode these states:
//
//	state     shown by        waits for                         next
//	working   lock.Working    WorkEnded or HoldersStopped       stopping; done without a release, by AwaitWork
//	stopping  stopping        the time at, or HoldersStopped    due; ending, if the session is lost
//	due       being in due    room for another request          trying, blocked or ending; pausing, by the breaker
//	trying    trying          the reply                         done, pausing or blocked
//	pausing   at alone        the time at                       due
//	blocked   blocked         a call that has outlived its ctx  due or done
//	ending    Session.ending  the end of the session            done
//	done      done            nothing
//
// A Cleanup that is due after Session.gone is done without a request, since the lock has expired.
type Cleanup struct {
	set   *Set
	lock  Lock
	since time.Time // nobody has renewed the lock since then
	timer clock.Timer
	at    time.Time // of the next step; zero if none is planned

	stopBy   time.Time // the end of the grace
	stopping bool      // the former holders have time to stop
	trying   bool      // a request is running
	blocked  bool      // a call has not returned in time, so Release must wait
	done     time.Time // zero until the lock is gone
	tries    int
	err      error         // of the last try; once done, nil or ErrNotHeld
	tried    chan struct{} // closed after the next try; nil if nobody waits for it
}

// Release makes the first try to release l, and returns nil if the server confirms it.
func (s *Set) Release(l Lock) *Cleanup {
	began := time.Now()
	late, err := s.send(&l, s.timeout)
	if err == nil && !s.silent.Load() {
		s.retries.Record(false, true)
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if took := time.Since(began); err == nil || took >= s.patience() {
		s.adjustLimit(took)
	}
	if err == nil {
		s.run()
		return nil
	}
	u := s.add(l, began)
	u.returned(late, err)
	return u
}

// Start releases l in the background. If grace is positive, that begins after this time, or when
// HoldersStopped is called. Until then the session of l is not ended.
func (s *Set) Start(l Lock, grace time.Duration) *Cleanup {
	s.mu.Lock()
	defer s.mu.Unlock()
	u := s.add(l, time.Now())
	switch session := u.lock.Session; {
	case grace > 0:
		u.stopping, u.stopBy = true, time.Now().Add(grace)
		session.stopping++
		if l.Working {
			u.beginWork()
		} else {
			u.plan(u.stopBy)
		}
	case !l.SessionLost || session.stopping > 0 || session.ending: // otherwise the session is about to end
		u.start()
	}
	return u
}

// add registers a Cleanup for l, which nobody renews from the time since on.
func (s *Set) add(l Lock, since time.Time) *Cleanup {
	if l.Session == nil {
		// A renewal that was already sent may arrive at the end of one TTL, and add another.
		l.Session = &Session{gone: since.Add(l.TTL).Add(l.TTL)} // 2 * l.TTL may overflow
	}
	u := &Cleanup{set: s, lock: l, since: since, err: ErrUnconfirmed}
	s.byName[l.Name] = append(s.byName[l.Name], u)
	s.pending.Add(1)
	if l.Session.cleanups != nil {
		l.Session.cleanups[u] = struct{}{}
	}
	s.tasks.Add()
	u.blockDuring(l.Late, func(error) {})
	return u
}

func (s *Set) remove(u *Cleanup) {
	name := u.lock.Name
	if s.byName[name] = slices.DeleteFunc(s.byName[name], func(other *Cleanup) bool { return other == u }); len(s.byName[name]) == 0 {
		delete(s.byName, name)
	}
	s.pending.Add(-1)
}

// Pending returns the names of the locks that are not released yet, the reason for one of them, and
// the time at which all former holders have had time to stop.
func (s *Set) Pending() (names []string, stopped time.Time, why error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	stopped, why = time.Now(), ErrUnconfirmed
	for name, cleanups := range s.byName {
		for _, u := range cleanups {
			names = append(names, name)
			if u.stopping && u.at.After(stopped) {
				stopped = u.at
			}
			if errors.Is(why, ErrUnconfirmed) {
				why = u.err
			}
		}
	}
	return names, stopped, why
}

// patience returns the time limit of a request in the background. That of the callers may be below the round trip.
func (s *Set) patience() time.Duration { return max(s.timeout, task.MaxCall) }

// send calls Release once. The mutex is not held.
func (s *Set) send(l *Lock, timeout time.Duration) (late *task.Late, err error) {
	needed := context.Background()
	if l.Session != nil && l.Session.alive != nil {
		needed = l.Session.alive
	}
	ctx := s.tasks.Background(needed, timeout)
	defer ctx.Cancel()
	if s.prompt {
		return nil, l.Handle.Release(ctx)
	}
	return s.tasks.Call(ctx, l.Handle.Release)
}

// Wake implements clock.Sleeper.
func (u *Cleanup) Wake() {
	u.set.mu.Lock()
	defer u.set.mu.Unlock()
	if !clock.Passed(u.at) {
		return
	}
	// The holders of a lost session stop together, and then one request releases all their locks.
	together := u.stopping && u.lock.Session.lost && u.lock.Session.working == 0
	u.stopped()
	if !together {
		u.start()
	}
}

// stopped cancels the planned step, and ends the time to stop.
func (u *Cleanup) stopped() {
	u.plan(time.Time{})
	if u.stopping {
		u.stopping = false
		u.lock.Session.stopping--
		u.lock.Session.endIfUnused()
	}
}

// plan sets the time of the next step: t, or the time when the lease is gone if that is earlier.
func (u *Cleanup) plan(t time.Time) {
	if gone := u.lock.Session.gone; !gone.IsZero() && gone.Before(t) {
		t = gone
	}
	u.at = t
	if t.IsZero() {
		u.set.clock.Stop(&u.timer)
	} else {
		u.set.clock.Set(&u.timer, u, t)
	}
}

// start makes a try in the background, as soon as the limit allows.
func (u *Cleanup) start() {
	u.set.due = append(u.set.due, u)
	u.set.run()
}

// adjustLimit records how long a request has taken. A slow reply lifts the limit only if no Cleanup waits for room.
func (s *Set) adjustLimit(took time.Duration) {
	switch {
	case took >= s.patience():
		s.silent.Store(true)
	case took < quickReply, len(s.due) == 0:
		s.silent.Store(false)
	}
}

func (s *Set) hasRoom() bool {
	return s.running < fewRunning || s.running < maxRunning && !s.silent.Load()
}

func (s *Set) run() {
	for !s.tasks.Closed() && s.hasRoom() && len(s.due) > 0 { // after Close, locks expire
		u := s.due[0]
		s.due[0], s.due = nil, s.due[1:]
		switch session := u.lock.Session; {
		case !u.done.IsZero(), u.trying:
		case clock.Passed(session.gone):
			u.finish(nil)
		case session.ending, u.blocked:
			u.plan(session.gone)
		case u.canWait() && !s.retries.Allow(u.tries):
			u.tries++
			u.pause()
		default:
			s.running++
			u.trying = true
			s.tasks.Go(func() {
				began := time.Now()
				late, err := s.send(&u.lock, s.patience())
				s.mu.Lock()
				defer s.mu.Unlock()
				s.running--
				s.adjustLimit(time.Since(began))
				u.trying = false
				u.returned(late, err)
				s.run()
			})
		}
	}
}

// returned handles the results of send.
func (u *Cleanup) returned(late *task.Late, err error) {
	u.set.retries.Record(u.tries > 0, err == nil || errors.Is(err, driver.ErrNotHeld))
	u.tries++
	u.blockDuring(late, u.answered)
	u.answered(err)
}

// blockDuring blocks u until a late call has returned, and then passes its result to handle.
func (u *Cleanup) blockDuring(late *task.Late, handle func(error)) {
	u.blocked = late != nil
	if u.blocked {
		u.set.tasks.Go(func() {
			err := late.Err()
			u.set.mu.Lock()
			defer u.set.mu.Unlock()
			u.blocked = false
			handle(err)
			u.start()
		})
	}
}

// answered handles the result of a try, and plans the next one if necessary.
func (u *Cleanup) answered(err error) {
	missing, session := errors.Is(err, driver.ErrNotHeld), u.lock.Session
	switch {
	case !u.done.IsZero():
	case err == nil, session.ending && clock.Passed(session.gone):
		u.finish(nil)
	case missing && session.ending: // perhaps because the session is ending; wait for that
		u.plan(session.gone)
	case missing && u.set.clock.Remaining(u.lock.Valid) <= 0: // it has expired since Unlock
		u.finish(nil)
	case missing:
		u.finish(err)
	default:
		u.err = err
		u.pause()
		u.wakeWaiters()
	}
}

// pause plans the next try.
func (u *Cleanup) pause() {
	pause := task.Backoff{First: 20 * time.Millisecond, Max: min(u.lock.TTL/4, 5*time.Second), Factor: 2}.Pause(u.tries)
	if u.tried != nil { // an Unlock is waiting
		pause = min(pause, 500*time.Millisecond)
	}
	u.plan(time.Now().Add(task.Jitter(pause)))
}

// canWait reports whether the breaker may hold back the next try. In an outage, each call leaves such a Cleanup.
func (u *Cleanup) canWait() bool {
	return u.lock.Doubtful && u.tries > 0 && u.tried == nil && !u.set.tasks.Closing()
}

func (u *Cleanup) finish(err error) {
	u.done, u.err = time.Now(), err
	u.plan(time.Time{})
	u.set.remove(u)
	delete(u.lock.Session.cleanups, u)
	u.wakeWaiters()
	u.set.tasks.Done()
}

func (u *Cleanup) wakeWaiters() {
	if u.tried != nil {
		close(u.tried)
		u.tried = nil
	}
}

// HoldersStopped ends the time to stop, if that is running. Then it waits for the release, so that
// TryLock can succeed afterwards.
func (u *Cleanup) HoldersStopped() {
	u.set.mu.Lock()
	defer u.set.mu.Unlock()
	if !u.stopping {
		return
	}
	u.endWork()
	until := time.Now().Add(u.set.timeout)
	if u.set.clock.Remaining(u.lock.Valid) <= 0 && u.at.Before(until) {
		until = u.at // by then the lease has expired at the server too, unless a quarantine has ended it early
	}
	u.stopped()
	u.start()
	u.wait(until, u.tries)
}

// An Outcome is the state of a Cleanup after Wait.
type Outcome struct {
	Done    bool      // the lock is gone. Err is nil, or ErrNotHeld if it was lost before its release
	Err     error     // of the last try
	At      time.Time // when it was done
	Stopped error     // of the context, if time or Close has ended the wait
}

// Wait waits until u is done, a try fails permanently, or the time until is reached. A refused login does not end
// the wait, since a new secret may be on its way. With again, Wait tries now instead of after the pause, and ignores
// earlier errors: their cause may have been fixed.
func (u *Cleanup) Wait(until time.Time, again bool) Outcome {
	u.set.mu.Lock()
	defer u.set.mu.Unlock()
	if !again {
		return u.wait(until, 0)
	}
	if !u.at.IsZero() {
		u.plan(time.Now())
	}
	return u.wait(until, u.tries)
}

// wait unlocks the mutex while it waits. It ignores the errors of the first oldTries tries.
func (u *Cleanup) wait(until time.Time, oldTries int) Outcome {
	// Wait a little longer, so that a try that times out at the same time still reports its error.
	ctx := u.set.tasks.Background(context.Background(), time.Until(until.Add(task.Grace)))
	defer ctx.Cancel()
	for u.done.IsZero() && (u.tries == oldTries || !task.IsPermanent(u.err) || task.IsLogin(u.err)) {
		if err := ctx.Err(); err != nil {
			return Outcome{Err: u.err, Stopped: err}
		}
		u.sleep(ctx)
	}
	return Outcome{Done: !u.done.IsZero(), At: u.done, Err: u.err}
}

// sleep unlocks the mutex until the next try has returned, or ctx ends. It reports whether the try came first.
func (u *Cleanup) sleep(ctx context.Context) bool {
	if u.tried == nil {
		u.tried = make(chan struct{})
	}
	tried := u.tried
	u.set.mu.Unlock()
	defer u.set.mu.Lock()
	select {
	case <-tried:
		return true
	case <-ctx.Done():
		return false
	}
}
