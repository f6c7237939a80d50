package memserver

import (
	"container/list"

	"example.com/distlock/driver"
	"example.com/distlock/internal/share"
)

// queue has the holders and the waiters of one lock. All holders have the same limit, and the first waiter
// does not fit beside them.
type queue struct {
	name             string
	holders, waiters line
}

// fits reports whether l may join the holders.
func (q *queue) fits(l *lock) bool {
	return q.holders.Len() == 0 || q.holders.first().limit == l.limit && q.holders.Len() < l.limit
}

// checkLimit compares the limit of l with that of the oldest sharer.
func (q *queue) checkLimit(l *lock) error {
	oldest := q.holders.first()
	for e := q.waiters.Front(); e != nil && l.limit != share.Exclusive && oldest.limit == share.Exclusive; e = e.Next() {
		oldest = e.Value.(*lock)
	}
	return share.Check(l.limit, oldest.limit)
}

// info describes a lock by one of its holders.
func (q *queue) info(l *lock) driver.Info {
	info := driver.Info{Number: l.number, Metadata: l.r.Metadata, Requested: l.requested, Waiters: q.waiters.Len()}
	if l.session == nil {
		info.Expires = l.expires
	}
	if l.limit != share.Exclusive {
		info.Sharers, info.Limit = q.holders.Len(), l.limit
	}
	return info
}

// A line has locks in order of arrival.
type line struct{ list.List }

func (n *line) add(l *lock)    { l.place = n.PushBack(l) }
func (n *line) remove(l *lock) { n.Remove(l.place) }
func (n *line) first() *lock   { return n.Front().Value.(*lock) }

// all returns a copy.
func (n *line) all() (locks []*lock) {
	for e := n.Front(); e != nil; e = e.Next() {
		locks = append(locks, e.Value.(*lock))
	}
	return locks
}
