package memserver

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"
)

// ErrInjected is the error of a faulty request if [Fault.Err] is not set. Like a network
// error, it does not say whether the Store has processed the request.
var ErrInjected = errors.New("memserver: injected fault")

// Op is the kind of a request.
type Op string

// The kinds of requests.
const (
	Check       Op = "check"        // the first request of a Client
	OpenSession Op = "open session" // with Options.Sessions
	Acquire     Op = "acquire"      // one attempt to acquire a lock: TryLock, and Lock with Options.Polling
	Enqueue     Op = "enqueue"      // Lock without Options.Polling: joins the queue
	Wait        Op = "wait"         // waits in the queue until the lock is granted
	Renew       Op = "renew"        // renews a session, or many locks at once
	Release     Op = "release"      // Unlock, and the cleanup after cancelled or failed requests
	End         Op = "end session"  // with Options.Sessions
	Subscribe   Op = "subscribe"    // subscribes a polling waiter to releases
	Inspect     Op = "inspect"
	Remove      Op = "remove" // ForceUnlock
	Extend      Op = "extend"
	Marked      Op = "marked" // Once: is the name done?
	Mark        Op = "mark"   // Once: the name is done
	List        Op = "list"   // Locks and Marks
	Forget      Op = "forget"
)

// Kind is the way in which a request fails.
type Kind uint8

const (
	// FailBefore loses the request before it reaches the Store.
	FailBefore Kind = iota + 1
	// LoseReply loses the reply: the Store processes the request, but the caller gets an
	// error.
	LoseReply
	// Late returns an error to the caller at once. The Store processes the request after
	// Delay, or at Resume if Delay is 0. A Wait only fails.
	Late
	// HangRequest delays the request by Delay, or until Resume if Delay is 0. The call does
	// not return before, even if its ctx ends.
	HangRequest
	// HangReply lets the Store process the request at once, but delays the reply by Delay,
	// or until Resume if Delay is 0. The call does not return before, even if its ctx ends.
	HangReply
	// SlowRequest delays the request by Delay. If ctx ends before, the request does not
	// reach the Store.
	SlowRequest
	// SlowReply lets the Store process the request at once, but delays the reply by Delay.
	SlowReply
)

// Fault makes requests fail. The fields before Kind select the requests. An empty Op,
// Locker, Lock or Prefix matches every request.
type Fault struct {
	Op     Op
	Locker string // the Client's Options.Name
	Lock   string // name of the lock; if a request renews many locks, only this one fails
	Prefix string // of the names of the locks, as for one shard of a cluster
	Skip   int    // number of matching requests that succeed first
	Times  int    // number of requests that fail then; 0 means one, -1 all until Remove

	Kind  Kind
	Delay time.Duration
	Err   error // returned by FailBefore, LoseReply and Late. Default: ErrInjected
}

// Injected is a Fault that Inject has added to a Store. Its methods are safe for concurrent
// use.
type Injected struct {
	s       *Store
	f       Fault
	seen    int
	hits    int
	reached chan struct{}
	resumed context.Context // ends at Resume
	resume  context.CancelFunc
	late    []func()
}

// Inject adds a Fault. If several match a request, the oldest applies.
func (s *Store) Inject(f Fault) *Injected {
	f.Times, f.Err = cmp.Or(f.Times, 1), cmp.Or(f.Err, ErrInjected)
	i := &Injected{s: s, f: f, reached: make(chan struct{})}
	i.resumed, i.resume = context.WithCancel(context.Background())
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = append(s.faults, i)
	return i
}

// Hits returns how many requests the Fault has affected so far.
func (i *Injected) Hits() int {
	i.s.mu.Lock()
	defer i.s.mu.Unlock()
	return i.hits
}

// Reached returns a channel that is closed when the Fault affects its first request.
func (i *Injected) Reached() <-chan struct{} { return i.reached }

// Remove ends the Fault for new requests. Requests that it has delayed stay delayed.
func (i *Injected) Remove() {
	i.s.mu.Lock()
	defer i.s.mu.Unlock()
	i.s.faults = slices.DeleteFunc(i.s.faults, func(f *Injected) bool { return f == i })
}

// Resume ends the delays of this Fault, also for requests that it affects later. Requests
// that are Late reach the Store in their original order. Resume does not affect a Late
// Fault that has a Delay.
func (i *Injected) Resume() {
	i.s.locked(func() {
		i.resume()
		i.s.callbacks, i.late = append(i.s.callbacks, i.late...), nil
	})
}

// call describes a request, to find the Fault that matches it. A renewal of many locks is
// matched once as a whole, without a lock's name, and once for each lock.
type call struct {
	op   Op
	lock string
	part bool // one lock of a renewal
}

// hit returns the Fault for the request c of d, or nil. The caller holds s.mu.
func (s *Store) hit(d *memDriver, c call) *Injected {
	for _, i := range s.faults {
		f := i.f
		if f.Op != "" && f.Op != c.op || f.Locker != "" && f.Locker != d.opts.Name ||
			f.Lock != "" && f.Lock != c.lock || !strings.HasPrefix(c.lock, f.Prefix) || f.Lock+f.Prefix == "" && c.part {
			continue
		}
		if i.seen++; i.seen <= f.Skip || f.Times >= 0 && i.hits >= f.Times {
			continue
		}
		if i.hits++; i.hits == 1 {
			close(i.reached)
		}
		return i
	}
	return nil
}

// later runs apply after the Delay of the Fault, or at Resume. The caller is in Store.locked, and apply is not.
func (i *Injected) later(apply func()) {
	switch {
	case i.f.Delay > 0:
		time.AfterFunc(i.f.Delay, apply)
	case i.resumed.Err() != nil:
		i.s.callbacks = append(i.s.callbacks, apply)
	default:
		i.late = append(i.late, apply)
	}
}

// pause waits for the Delay of the Fault, or for Resume. It returns early if ctx ends,
// except for HangRequest and HangReply.
func (i *Injected) pause(ctx context.Context) error {
	var delay <-chan time.Time
	if i.f.Delay > 0 {
		delay = time.After(i.f.Delay)
	}
	done := ctx.Done()
	if i.is(HangRequest, HangReply) {
		done = nil
	}
	select {
	case <-delay:
	case <-i.resumed.Done():
	case <-done:
		return context.Cause(ctx)
	}
	return nil
}

// is reports whether the Fault has one of these kinds. i may be nil.
func (i *Injected) is(kinds ...Kind) bool { return i != nil && slices.Contains(kinds, i.f.Kind) }
