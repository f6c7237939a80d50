package redisbackend

import (
	"cmp"
	"context"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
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

// Candidates implements optional.Guesser. These reads confirm a fixed lease, so they wait for the replicas, as a renewal does.
func (b *backend) Candidates(ctx context.Context, name string) (numbers []uint64, _ error) {
	key := b.layout.Lock(name)
	v, err := redisnode.Content(b.conn.RunConfirmed(ctx, b.guard.Read(name, key))[0], key)
	if err != nil {
		return nil, err
	}
	holders, err := b.holders(ctx, []string{name}, []redisnode.Value{v})
	if err != nil {
		return nil, err
	}
	for _, h := range holders[0] {
		numbers = append(numbers, h.Number)
	}
	return numbers, nil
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
	all, err := b.holders(ctx, []string{name}, []redisnode.Value{v})
	if err != nil {
		return nil, err
	}
	return all[0], nil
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
