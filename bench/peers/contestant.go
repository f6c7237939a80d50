package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"time"

	"example.com/distlock"
)

const (
	distlockName = "distlock"
	unfairName   = "distlock, unfair" // polls with TryLock, and so stays out of the queue
	rawName      = "raw"              // the plain commands of a server
	noLockName   = "no lock"
)

// ttl is the time after which a lock expires, for all contestants.
const ttl = 10 * time.Second

// distlockOptions returns the options of a distlock client. The results show failures, so
// the log does not have to.
func distlockOptions(w workload) []distlock.Option {
	opts := []distlock.Option{distlock.WithTTL(ttl), distlock.WithLogger(slog.New(slog.DiscardHandler))}
	if w.handOff {
		opts = append(opts, distlock.WithHandOff(50*ms))
	}
	return opts
}

// A contestant is a lock library, rawName, or a variant of distlock.
type contestant struct {
	name  string
	waits bool // can wait for a lock that is taken
	open  func(addrs []string, w workload) (*client, error)
}

// A client has its own connections to the servers.
type client struct {
	// mutex is called once for each goroutine before any of them runs. In a workload with new
	// names, the goroutines call it again in each cycle.
	mutex func(name string) (mutex, error)
	close func() error
}

// A mutex is the lock called name, as used by one goroutine.
type mutex struct{ lock, unlock func(context.Context) error }

// noLock shows what a service costs by itself.
var noLock = contestant{name: noLockName, open: func([]string, workload) (*client, error) {
	nothing := func(context.Context) error { return nil }
	return &client{
		mutex: func(string) (mutex, error) { return mutex{nothing, nothing}, nil },
		close: func() error { return nil },
	}, nil
}}

// takesPart reports whether c runs the workload w.
func (c contestant) takesPart(w workload) bool {
	switch c.name {
	case unfairName:
		return w == clients
	case noLockName:
		return w.isService()
	}
	return c.waits || !w.contended()
}

// A locker is a distlock.Client, or an unfair one.
type locker interface {
	distlock.Locker
	io.Closer
}

// distlockClient returns the client for l. closeServer closes the connections that l uses.
func distlockClient(l locker, err error, closeServer func() error) (*client, error) {
	if err != nil {
		return nil, errors.Join(err, closeServer())
	}
	return &client{
		mutex: func(name string) (mutex, error) {
			var held *distlock.Lock
			return mutex{
				lock: func(ctx context.Context) (err error) {
					held, err = l.Lock(ctx, name)
					return err
				},
				unlock: func(context.Context) error { return held.Unlock() },
			}, nil
		},
		close: func() error { return errors.Join(l.Close(), closeServer()) },
	}, nil
}

// closers are closed together.
type closers []io.Closer

func (cs closers) Close() error {
	var err error
	for _, c := range cs {
		err = errors.Join(err, c.Close())
	}
	return err
}
