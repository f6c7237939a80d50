package memserver

import (
	"cmp"
	"fmt"

	"example.com/distlock"
	"example.com/distlock/driver"
)

// Options configure one Client of a Store. Nil means the defaults: waiters queue at the
// Store, and each lock has its own TTL.
type Options struct {
	// Name identifies the Client for [Store.Partition], [Store.ExpireAll] and [Fault].
	// Several Clients may have the same name. Default: "locker-1", "locker-2" and so on.
	Name string

	// Polling makes waiters retry from time to time and after each notification of a
	// release, as on Redlock. Default: waiters queue at the Store and get the lock in order
	// of arrival, as on etcd and ZooKeeper.
	Polling bool

	// PolledQueue makes waiters keep their places in the queue by polling, as on Redis. It
	// does not go with Polling or Sessions.
	PolledQueue bool

	// Prompt sets the capability of that name. It does not go with faults that hang.
	Prompt bool

	// Sessions puts all locks of a Client that have the same TTL on one session, as on
	// etcd and ZooKeeper. One request renews them, and they are lost together. Default:
	// each lock has its own TTL, as on Redis.
	Sessions bool

	// Expiry changes what the driver reports about the expiry of sessions. Default: the
	// driver reports it as it is.
	Expiry func(*driver.Expiry)
}

// New returns a Client that keeps its locks in s. It sends no request. Closing the Client
// does not affect the other Clients of s.
func New(s *Store, o *Options, opts ...distlock.Option) (*distlock.Client, error) {
	return distlock.New(NewDriver(s, o), opts...)
}

// NewDriver returns the driver that a Client from New uses, for tests that call it
// directly.
func NewDriver(s *Store, o *Options) driver.Driver {
	opts := *cmp.Or(o, new(Options))
	opts.Name = cmp.Or(opts.Name, fmt.Sprintf("locker-%d", s.lockers.Add(1)))
	d := &memDriver{s: s, opts: opts}
	switch {
	case opts.Sessions && opts.Polling:
		return pollingSessions{sessions{d}, notifier{d}}
	case opts.Sessions:
		return queuedSessions{sessions{d}, sharer{d}}
	case opts.PolledQueue:
		return polledLeases{leases{d}, sharer{d}, notifier{d}}
	case opts.Polling:
		return pollingLeases{leases{d}, notifier{d}}
	}
	return queuedLeases{leases{d}, sharer{d}}
}
