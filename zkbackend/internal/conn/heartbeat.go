package conn

import (
	"slices"
	"time"
)

// RecordHeartbeat notes that a write, sent on c at the given time, has just been confirmed. That may move
// the session's Expiry. It reports whether another heartbeat, sent at once, would move it further.
func (c *Conn) RecordHeartbeat(sent time.Time) (again bool) {
	s, confirmed := c.session, time.Now()
	s.ensemble.latency.Store(int64(confirmed.Sub(sent)))
	s.ensemble.timeouts.Store(0)
	s.mu.Lock()
	defer s.mu.Unlock()
	again = c.proof.add(sent, confirmed)
	if c.proof.from.After(s.from) {
		s.from = c.proof.from
	}
	return again
}

// A proof works out how recently the leader has extended the session. Only the leader
// decides when a session expires: one timeout after it last extended the session, or a
// little later. The client may be connected to a follower, which answers even when it is
// cut off from the leader. So the client relies only on writes that a quorum has
// confirmed. They prove an extension in two ways.
//
// Connecting: when a client opens a session or reconnects to it, the leader itself extends
// the session. A leader that has been replaced might do so as well, but it cannot confirm
// writes. So once a write on the new connection is confirmed, the leader has extended the
// session after the connect request was sent.
//
// Three heartbeats: a heartbeat is a write. A follower that receives it extends the
// session only in its own memory. The leader pings each follower every half tick. The
// follower's reply lists the sessions that were active since the last ping, and the
// leader extends them. The client has to find out whether the leader has received such a
// reply. Messages between the two servers keep their order, so three heartbeats are enough:
//
//  1. The first heartbeat extends the session at the follower.
//  2. The second heartbeat is sent so long after the first was confirmed that the leader has
//     sent a ping in between. When the second is confirmed, the follower has received that
//     ping and replied to it.
//  3. The third heartbeat is sent after the second was confirmed. It reaches the leader
//     after the reply to the ping. When the third is confirmed, the leader has received the
//     reply, and has extended the session because of the first heartbeat.
//
// So the leader has extended the session after the first heartbeat was sent. Each heartbeat
// can belong to several such groups of three.
//
// A proof covers one connection, since servers close their connections when the leader
// changes. It does no input or output, takes no mutex, and reads no clock.
type proof struct {
	from       time.Time   // the leader extended the session at this time or later; zero if unknown
	opened     time.Time   // when the connect request was sent
	heartbeats []heartbeat // confirmed ones, in the order in which they were sent

	pingInterval time.Duration // in any interval of this length the leader sends a ping
	minSpacing   time.Duration // a heartbeat sent sooner after the last one is not stored
	maxAge       time.Duration // older heartbeats are deleted
}

// A heartbeat is a write that a quorum has confirmed.
type heartbeat struct {
	sent, confirmed time.Time

	// first is the send time of the latest heartbeat for which this one can be the
	// second. It is zero if there is none.
	first time.Time
}

// newProof returns the proof for a connection whose connect request was sent at opened.
// The session timeout must be at least two ticks, as package zkbackend requires.
// Then half a tick, the time between two pings, is at most a quarter of the timeout.
func newProof(opened time.Time, timeout time.Duration) proof {
	delay := timeout / 16 // a ping may be late by this much
	interval := timeout/4 + delay
	return proof{
		opened: opened, pingInterval: interval, minSpacing: timeout / 32, maxAge: 2 * (timeout + interval),
	}
}

// add records a confirmed heartbeat and updates p.from. It reports whether another
// heartbeat, sent at once, would complete a group of three and move p.from forward.
// Heartbeats must be added in the order in which they were sent.
func (p *proof) add(sent, confirmed time.Time) (again bool) {
	p.advance(p.opened)
	h := heartbeat{sent: sent, confirmed: confirmed}
	for _, e := range p.heartbeats {
		if !e.first.IsZero() && !e.confirmed.After(sent) {
			p.advance(e.first) // e is the second, h is the third
		}
		if !e.confirmed.Add(p.pingInterval).After(sent) {
			h.first = e.sent // e is the first, h is the second
		}
	}
	p.heartbeats = slices.DeleteFunc(p.heartbeats, func(e heartbeat) bool { return sent.Sub(e.sent) > p.maxAge })
	if n := len(p.heartbeats); n == 0 || sent.Sub(p.heartbeats[n-1].sent) >= p.minSpacing {
		p.heartbeats = append(p.heartbeats, h)
		return h.first.After(p.from)
	}
	return false
}

func (p *proof) advance(t time.Time) {
	if t.After(p.from) {
		p.from = t
	}
}
