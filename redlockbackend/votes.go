package redlockbackend

import (
	"context"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

// A tally counts the answers of the nodes to a question.
type tally struct {
	yes, no int
	failed  []conn.Failure
}

func (t *tally) add(yes bool) {
	if yes {
		t.yes++
	} else {
		t.no++
	}
}

// count runs a round until it ends, or until the optional function enough returns true.
func count(ctx context.Context, round *conn.Round[bool], enough func(tally) bool) (t tally) {
	for _, yes := range round.Answers(ctx) {
		if t.add(yes); enough != nil && enough(t) {
			break
		}
	}
	t.failed = round.Failed
	return t
}

// A question is won if a majority has said yes, and lost if none can do so any more.
func (b *backend) won(t tally) bool     { return t.yes >= b.quorum }
func (b *backend) lost(t tally) bool    { return t.no > b.spare }
func (b *backend) decided(t tally) bool { return b.won(t) || b.lost(t) }

func all(tallies []tally, are func(tally) bool) bool {
	return !slices.ContainsFunc(tallies, func(t tally) bool { return !are(t) })
}

// outcome returns the error of an operation that a node refuses unless the owner has the lock there.
func (b *backend) outcome(op string, t tally) error {
	switch {
	case b.won(t):
		return nil
	case b.lost(t):
		return driver.ErrNotHeld
	}
	return b.noQuorum(op, t)
}

// vote is a node's reply to acquire.lua or accept.lua.
type vote struct {
	verdict  string // "accepted", "granted", "held", …: see the scripts
	counter  uint64
	holder   string        // owner that has the lock, if the verdict is "held"
	key      string        // <owner>.<try> of the holder; empty if the lock is only left to a waiter
	age      time.Duration // how long this owner has seen that key; see sightings
	metadata string        // metadata of the holder
	left     time.Duration // time until the holder's lock expires if it is not renewed
}

func (v vote) granted() bool { return v.verdict == "accepted" || v.verdict == "granted" }

func parseVote(r redisconn.Reply) (vote, error) {
	if r.Err != nil {
		return vote{}, r.Err
	}
	f, _ := r.Value.([]any)
	if len(f) < 2 {
		return vote{}, redisconn.Unexpected(r.Value)
	}
	var v vote
	v.verdict, _ = f[0].(string)
	text, _ := f[1].(string)
	var err error
	v.counter, err = redisnode.ParseNumber(text)
	switch v.verdict {
	case "conflict":
		if text != "" {
			return vote{}, redisnode.Conflict(text)
		}
	case "accepted", "granted", "dead", "behind", "lost":
		if err == nil {
			return v, nil
		}
	case "held":
		if len(f) == 5 && err == nil {
			left, ok1 := f[2].(int64)
			holder, ok2 := f[3].(string)
			metadata, ok3 := f[4].(string)
			if ok1 && ok2 && ok3 {
				v.holder, v.metadata, v.left = holder, metadata, redisconn.TimeLeft(left)+time.Millisecond
				if owner, _, isKey := strings.Cut(holder, "."); isKey {
					v.holder, v.key = owner, holder
				}
				if left < 0 { // the key has no expiry
					v.left = maxTTL
				}
				return v, nil
			}
		}
	}
	return vote{}, redisconn.Unexpected(r.Value)
}

func parseAccepted(r redisconn.Reply) (bool, error) {
	v, err := parseVote(r)
	return v.verdict == "accepted", err
}

// ballot counts the votes of the first round.
type ballot struct {
	answers  int
	granted  []*conn.Node
	counters []uint64          // the counter of each node in granted
	accepted int               // nodes that have also accepted the number
	held     map[string][]vote // votes of the nodes where others have the lock, by owner
	left     []time.Duration   // for each of these nodes: time until the lock expires
	failed   []conn.Failure

	orphanAge time.Duration // after a split vote, older keys count as orphans
}

func (b *ballot) add(n *conn.Node, v vote) {
	b.answers++
	if v.granted() {
		b.granted = append(b.granted, n)
		b.counters = append(b.counters, v.counter)
	}
	switch v.verdict {
	case "accepted":
		b.accepted++
	case "held":
		if b.held == nil {
			b.held = make(map[string][]vote)
		}
		b.held[v.holder] = append(b.held[v.holder], v)
		b.left = append(b.left, v.left)
	}
}

// farAhead is 2 s, the tolerance of acquire.lua.
const farAhead = 200_000

// refusals returns how many nodes have refused the lock for a rival.
func (b *ballot) refusals() int { return len(b.left) }

// keys returns the votes of the nodes on which a rival has its key.
func (b *ballot) keys() iter.Seq[vote] {
	return func(yield func(vote) bool) {
		for _, votes := range b.held {
			for _, v := range votes {
				if v.key != "" && !yield(v) {
					return
				}
			}
		}
	}
}

// countKeys returns the number of nodes with a rival's key that matches.
func (b *ballot) countKeys(match func(vote) bool) (n int) {
	for v := range b.keys() {
		if match(v) {
			n++
		}
	}
	return n
}

// hasHolder reports whether a majority has granted the lock to one try of a rival. Keys of different
// tries do not add up, since the rival may have released one before it got the other.
func (b *ballot) hasHolder(quorum int) bool {
	for v := range b.keys() {
		if b.countKeys(func(o vote) bool { return o.key == v.key }) >= quorum {
			return true
		}
	}
	return false
}

// isNew reports whether the rival may still be at work on the try.
func (b *ballot) isNew(v vote) bool { return v.age <= b.orphanAge }

func (b *ballot) hasContender() bool { return b.countKeys(b.isNew) > 0 }

// stuck returns the number of nodes with a key that nobody is expected to remove.
func (b *ballot) stuck() int { return b.countKeys(func(v vote) bool { return v.age >= stuckAfter }) }

// nextNumber returns the number for the second round, and the nodes that should accept it.
// The number is the largest counter + 1. Counters that are more than 2 s ahead of the
// majority are ignored. Otherwise one node with a wrong clock would move the counters of all
// nodes.
func (b *ballot) nextNumber(quorum int) (number uint64, voters []*conn.Node) {
	sorted := slices.Sorted(slices.Values(b.counters))
	limit := sorted[quorum-1] + farAhead
	for i, n := range b.granted {
		if counter := b.counters[i]; counter <= limit {
			number = max(number, counter+1)
			voters = append(voters, n)
		}
	}
	return number, voters
}

// strongestRival returns the votes for the other owner that has the most nodes.
func (b *ballot) strongestRival() (strongest []vote) {
	for _, votes := range b.held {
		if len(votes) > len(strongest) {
			strongest = votes
		}
	}
	return strongest
}

// leads reports whether owner leads a split vote, in which several owners have nodes but
// none has a majority. The leader is the contender with the most nodes or, on a tie, the one
// with the lowest ID. It keeps its nodes and tries again, while the others release theirs. If
// all contenders released their nodes, the vote would soon be split again.
//
// The owners may see different votes. If two of them lead, or none does, that only costs
// time.
//
// The gate does not replace this: callers that arrive together at a free lock have none, and one of their
// TryLocks must succeed.
func (b *ballot) leads(owner string, quorum int) bool {
	mine := len(b.granted)
	if mine == 0 || mine+b.refusals() < quorum {
		return false
	}
	for other, votes := range b.held {
		if slices.ContainsFunc(votes, b.isNew) && (len(votes) > mine || len(votes) == mine && other < owner) {
			return false
		}
	}
	return true
}

// refusal returns the error for a lock that this owner did not get. took is the duration of
// the round.
//
// For a waiter, a split vote counts as held, even if dead nodes leave only a bare majority to split. So the
// losers wait for the notification of a release. After a network error they would poll.
func (b *ballot) refusal(quorum int, took time.Duration) *driver.HeldError {
	rival := b.strongestRival()
	if len(rival) < quorum {
		// The vote was split. The contenders release their nodes now, which takes about as
		// long as the round. The random part keeps them from colliding again.
		return &driver.HeldError{Remaining: took + rand.N(2*took+1)}
	}
	// The lock is free when it has expired on so many nodes that a majority is free.
	slices.Sort(b.left)
	return &driver.HeldError{Remaining: b.left[quorum-len(b.granted)-1], Metadata: rival[0].metadata}
}
