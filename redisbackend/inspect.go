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
func (d *redisDriver) Inspect(ctx context.Context, name string) (driver.Info, error) {
	holders, err := d.readHolders(ctx, name)
	if err != nil {
		return driver.Info{}, err
	}
	info := describe(holders, 0)
	info.Waiters, err = d.runUnconfirmed(ctx, d.countWaiters(name))[0].Count()
	return info, err
}

// countWaiters returns a call whose reply is the number of waiters.
func (d *redisDriver) countWaiters(name string) redisconn.Call {
	return redisconn.Call{Script: inspectScript, Keys: []string{d.layout.Places(name)}}
}

// Remove implements driver.Inspector. It releases the lock as its holder would.
func (d *redisDriver) Remove(ctx context.Context, name string, number uint64) error {
	holders, err := d.readHolders(ctx, name)
	for _, h := range holders {
		if h.Number == number {
			return d.lockOf(name, h.Owner, h.TTL).remove(ctx)
		}
	}
	return cmp.Or(err, driver.ErrNotHeld)
}

// readHolders returns the holders of a lock, ordered by their numbers.
func (d *redisDriver) readHolders(ctx context.Context, name string) ([]redisnode.Value, error) {
	v, err := d.read(ctx, d.layout.Lock(name))
	if err != nil {
		return nil, err
	}
	all, err := d.holders(ctx, []string{name}, []redisnode.Value{v})
	if err != nil {
		return nil, err
	}
	return all[0], nil
}

// lockOf returns a handle that can remove the lock or the place of an owner. Its tombstone lasts
// for ttl at most.
func (d *redisDriver) lockOf(name, owner string, ttl time.Duration) *lock {
	l := d.NewLock(driver.Request{Name: name, Owner: owner, TTL: ttl}).(*lock)
	l.late = true // a request of the holder may still reach the server
	return l
}

// read returns the Value in a key, or the zero Value if the key does not exist.
func (d *redisDriver) read(ctx context.Context, key string) (redisnode.Value, error) {
	return redisnode.Content(d.runUnconfirmed(ctx, redisnode.ReadCall(key))[0], key)
}
