package demo

import (
	"slices"
	"time"

	"example.com/distlock"
)

// A frame is the state of a scene at one moment. The web page draws only frames.
// Its scripts use the names of these fields.
type frame struct {
	At         time.Duration // since the first event
	Event      *event        // nil between events
	Servers    []serverView
	Actors     []actorView
	TwoHolders bool
	Hint       string        // what to try next in the playground
	Ballot     ballot        `json:",omitzero"`
	Database   *databaseView `json:",omitzero"`
}

// An event is a line of the timeline.
type event struct {
	Kind      kind
	Who, Text string
}

// A kind tells the page how to draw an event.
type kind string

const (
	kindRequest kind = "request" // from an actor to the lock servers
	kindReply   kind = "reply"   // from the lock servers to an actor
	kindVote    kind = "vote"    // the reply of one node of Redlock
	kindQuery   kind = "query"   // from an actor to the database
	kindFault   kind = "fault"
	kindHarm    kind = "harm"
	kindRescue  kind = "rescue" // the database has prevented harm
)

// A state says whether the process of an actor or a server runs.
type state string

const (
	running  state = "running"
	frozen   state = "frozen"
	dead     state = "dead"
	starting state = "starting"
)

type serverView struct {
	Name  string
	State state
	Note  string // what the scene has found out, such as the error of the clock
	Vote  string // "yes", "no", "late", or empty
	reading
	Left time.Duration // until the key expires; 0 if unknown

	probe *probe // nil unless the server runs and the page shows it
}

// A belief is what an actor knows about the lock. The servers may know better.
type belief string

const (
	idle    belief = "idle"
	waiting belief = "waiting"
	holding belief = "holding"
	lost    belief = "lost"
)

type actorView struct {
	Name       string
	State      state
	Belief     belief
	Token      distlock.Token `json:",omitzero"`
	Generation uint32
	Blind      bool          // it works without looking at the loss signal
	Work       time.Duration // how long its work takes; 0 if it has none

	// These are computed for each frame.
	Acts   bool          // as the holder, rightly or not
	Backed bool          // by its key on the primary, or on most servers
	Left   time.Duration // of the lease, by the actor's clock
	Worked time.Duration // of Work
	Links  []string      // for each server; see actor.link

	validUntil, workBegan time.Time
}

// A ballot is an attempt to get a majority of Redlock's nodes.
type ballot struct {
	Quorum                     int
	Outcome                    string // "won", "lost", or empty until the actor knows
	TTL, Elapsed, Drift, Valid time.Duration
}

type databaseView struct {
	Unfenced, Fenced *int // nil in a scene about payments
	Payments         int
	Token            distlock.Token `json:",omitzero"` // the largest that the fence has seen
	Generation       int
	Refused          string // the actor, if the fence has refused the latest access
}

// update runs f, which reads or changes what frames show.
func (s *stage) update(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// sendFrame sends the present state to the page, if there is one. s.mu must be held.
func (s *stage) sendFrame(now time.Time, e *event) {
	if s.page == nil {
		return
	}
	f := &frame{Event: e, Hint: s.hint, Servers: slices.Clone(s.serverViews), Ballot: s.ballot, Database: s.databaseView}
	if !s.start.IsZero() {
		f.At = now.Sub(s.start)
	}
	for i, v := range f.Servers {
		f.Servers[i].Left = max(0, v.expires.Sub(now))
	}
	holders := 0
	for _, a := range s.cast {
		v := a.viewAt(now)
		if v.Acts {
			holders++
		}
		f.Actors = append(f.Actors, v)
	}
	f.TwoHolders = holders > 1
	s.page(report{Frame: f})
}

func (a *actor) viewAt(now time.Time) actorView {
	v := a.view
	v.Left = max(0, v.validUntil.Sub(now))
	v.Worked = min(v.Work, now.Sub(v.workBegan))
	// Lock.Err reads the clock, so a running actor need not wait for the loss signal.
	knowsBetter := v.State == running && v.Token != 0 && v.Left == 0
	v.Acts = v.State != dead && (v.Blind || v.Belief == holding && !knowsBetter)
	servers, keys := a.s.serverViews, 0
	for i := range servers {
		v.Links = append(v.Links, a.link(i))
	}
	if a.s.backend == onRedis {
		servers = servers[a.s.primary:][:1]
	}
	for _, server := range servers {
		if server.Owner == a.name {
			keys++
		}
	}
	v.Backed = keys > len(servers)/2
	return v
}

// link returns the state of the actor's link to a server.
func (a *actor) link(server int) string {
	i := slices.Index(a.addrs, a.s.servers.addrs[server])
	if a.s.servers.databases {
		i = server // they all have one address
	}
	if i < 0 || i > 0 && a.s.backend == onRedis {
		return "none"
	}
	if a.links == nil {
		return "up"
	}
	switch f := a.links[i].Faults(); {
	case f.RequestsCut, f.Refusing:
		return "cut"
	case f.RepliesCut:
		return "mute"
	case f.Delay > 0:
		return "slow"
	}
	return "up"
}

// follow updates the view with a message of the actor's process, and rewords a late vote.
// s.mu must be held.
func (a *actor) follow(m *message) {
	v := &a.view
	switch {
	case m.Vote != nil && a.s.ballot.Outcome == "lost":
		a.s.serverViews[m.Vote.Node].Vote = "late"
		m.Line.Text = "has answered, but too late to count"
	case m.Vote != nil:
		node := &a.s.serverViews[m.Vote.Node]
		node.Vote = "no"
		if m.Vote.TTL > 0 {
			node.Vote = "yes"
			node.record(reading{Owner: a.name, at: m.At, expires: m.At.Add(m.Vote.TTL)})
		}
	case m.Token != v.Token: // about an earlier lock
	case m.Event == distlock.EventLost:
		v.Belief, v.validUntil = lost, time.Time{}
	case m.Event == distlock.EventRenewed && v.Belief == holding:
		v.validUntil = m.ValidUntil
	}
}

// believe sets what the actor knows about the lock. r is the reply that has granted it, if any.
func (a *actor) believe(b belief, r reply) {
	a.s.update(func() { a.view.Belief, a.view.Token, a.view.validUntil = b, r.Token, r.ValidUntil })
}

func (a *actor) setState(st state) { a.s.update(func() { a.view.State = st }) }
func (a *actor) setBlind(on bool)  { a.s.update(func() { a.view.Blind = on }) }

// setWork shows that the actor begins work that takes d. With 0, it shows none.
func (a *actor) setWork(d time.Duration) {
	a.s.update(func() { a.view.Work, a.view.workBegan = d, time.Now() })
}

// annotate shows a few words at a server.
func (s *stage) annotate(server int, note string) {
	s.update(func() { s.serverViews[server].Note = note })
}
