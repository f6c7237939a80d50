package memserver

import (
	"context"
	"slices"

	"example.com/distlock/driver"
)

// notifier announces releases to waiters that poll.
type notifier struct{ d *memDriver }

// subscriber listens for releases of one lock.
type subscriber struct {
	d        *memDriver
	released chan struct{}
}

func (sub *subscriber) notify() {
	select {
	case sub.released <- struct{}{}:
	default: // the channel already holds a notification
	}
}

// Subscribe implements driver.Notifier.
func (n notifier) Subscribe(ctx context.Context, name string) (<-chan struct{}, func(), error) {
	s, sub := n.d.s, &subscriber{d: n.d, released: make(chan struct{}, 1)}
	err := n.d.do(ctx, call{op: Subscribe, lock: name}, func() error {
		s.subscribers[name] = append(s.subscribers[name], sub)
		return nil
	})
	stop := func() {
		s.locked(func() {
			s.subscribers[name] = slices.DeleteFunc(s.subscribers[name], func(other *subscriber) bool { return other == sub })
			if len(s.subscribers[name]) == 0 {
				delete(s.subscribers, name)
			}
		})
	}
	if err != nil {
		stop()
		return nil, nil, err
	}
	return sub.released, stop, nil
}

// Waiters can poll with both kinds of drivers.
type (
	pollingLeases struct {
		leases
		notifier
	}
	polledLeases struct {
		leases
		sharer
		notifier
	}
	pollingSessions struct {
		sessions
		notifier
	}
)

var (
	_ driver.Notifier = pollingLeases{}
	_ driver.Notifier = pollingSessions{}
)
