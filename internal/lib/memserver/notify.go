package memserver

import (
	"context"
	"sync"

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
	err := n.d.send(ctx, call{op: Subscribe, lock: name}, func(context.Context) error {
		s.locked(func() {
			if s.subscribers[name] == nil {
				s.subscribers[name] = map[*subscriber]struct{}{}
			}
			s.subscribers[name][sub] = struct{}{}
		})
		return nil
	})
	stop := sync.OnceFunc(func() {
		s.locked(func() {
			delete(s.subscribers[name], sub)
			if len(s.subscribers[name]) == 0 {
				delete(s.subscribers, name)
			}
		})
	})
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
