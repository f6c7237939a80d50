package redisbackend

import (
	"cmp"
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
)

// Inspect implements driver.Inspector.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	holders, err := b.readHolders(ctx, name)
	if err != nil {
		return driver.Info{}, err
	}
	info := describe(holders, 0)
	info.Waiters, err = b.conn.Run(ctx, b.countWaiters(name))[0].Count()
	return info, err
}

// ReadAll implements optional.BatchReader. These reads confirm fixed leases, so they wait for the replicas, as a renewal does.
func (b *backend) ReadAll(ctx context.Context, names []string) []optional.Reading {
	calls := make([]redisconn.Call, len(names))
	for i, name := range names {
		calls[i] = b.guard.Read(name, b.layout.Lock(name))
	}
	forKeys, cancel := b.keepingContext(ctx)
	defer cancel()
	values, readings := make([]redisnode.Value, len(names)), make([]optional.Reading, len(names))
	for i, reply := range b.conn.RunConfirmed(forKeys, calls...) {
		values[i], readings[i].Err = redisnode.Content(reply, b.layout.Lock(names[i]))
	}

	forSharers, cancel := b.keepingContext(ctx)
	defer cancel()
	holders, errs := b.holders(forSharers, names, values)
	for i := range readings {
		r := &readings[i]
		r.Err = cmp.Or(r.Err, errs[i])
		for _, h := range holders[i] {
			r.Numbers = append(r.Numbers, h.Number)
		}
	}
	return readings
}

// Ping reads a lock. Unlike Inspect, it accepts a primary that refuses writes, since it does not use the answer.
func (b *backend) Ping(ctx context.Context) error {
	if _, err := b.read(ctx, "ping", b.layout.Lock("ping")); !redisconn.WritesStopped(err) {
		return err
	}
	return nil
}

// countWaiters returns a call whose reply is the number of waiters.
func (b *backend) countWaiters(name string) redisconn.Call {
	call := redisconn.Call{Script: waitersScript, Keys: []string{b.layout.Places(name)}}
	if !b.conn.Sharded() { // while a slot moves, a Cluster refuses a script if only some of its keys exist
		call.Keys, call.Mergeable = append(call.Keys, b.layout.Lock(name)), true
	}
	return call
}

// Remove implements driver.Inspector. It releases the lock as its holder would.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	if err := b.guard.Gather(ctx, name, b.layout.Lock(name)); err != nil {
		return err
	}
	holders, err := b.readHolders(ctx, name)
	for _, h := range holders {
		if h.Number == number {
			return b.lockOf(name, h.Owner, h.TTL).remove(ctx)
		}
	}
	return cmp.Or(err, driver.ErrNotHeld)
}

// Extend implements driver.Extender. It renews the lock as its holder would.
func (b *backend) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	return b.lockOf(name, redisnode.ByNumber(number), ttl).Renew(ctx)
}

// readHolders returns the holders of a lock, ordered by their numbers.
func (b *backend) readHolders(ctx context.Context, name string) ([]redisnode.Value, error) {
	v, err := b.read(ctx, name, b.layout.Lock(name))
	if err != nil {
		return nil, err
	}
	all, errs := b.holders(ctx, []string{name}, []redisnode.Value{v})
	return all[0], errs[0]
}

// lockOf returns a handle that can renew or remove the lock or the place of an owner. Its tombstone lasts
// for ttl at most.
func (b *backend) lockOf(name, owner string, ttl time.Duration) *lock {
	l := b.NewLock(driver.Request{Name: name, Owner: owner, TTL: ttl}).(*lock)
	l.foreign, l.late = true, true // a request of the holder may still reach the server
	return l
}

// read returns the Value in a key of name, or the zero Value if the key does not exist.
func (b *backend) read(ctx context.Context, name, key string) (redisnode.Value, error) {
	return redisnode.Content(b.conn.Run(ctx, b.guard.Read(name, key))[0], key)
}
