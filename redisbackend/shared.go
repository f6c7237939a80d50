package redisbackend

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/share"
)

// A shared lock differs from an exclusive one in its owner, which ends with the limit, and in its
// scripts. sharers.lua describes the algorithm.

var _ driver.Sharer = (*backend)(nil)

// NewSharedLock implements driver.Sharer.
func (b *backend) NewSharedLock(r driver.Request, limit int) driver.Lock {
	if v := b.version.Load(); v != nil {
		if err := v.Require("a lock with several holders (Shared, WithLimit)"); err != nil {
			return unsupportedLock{b.conn.At(fmt.Errorf("%w: %w", distlock.ErrUnsupported, err))}
		}
	}
	r.Owner = share.Tag(r.Owner, limit)
	return b.NewLock(r)
}

// An unsupportedLock is a shared lock on a server that is too old for sharers.lua. It sends no request,
// since the script would fail after its first writes.
type unsupportedLock struct{ err error }

func (l unsupportedLock) Acquire(context.Context) (uint64, error) { return 0, l.err }
func (unsupportedLock) Renew(context.Context) error               { return driver.ErrNotHeld }
func (unsupportedLock) Release(context.Context) error             { return driver.ErrNotHeld }

func (l *lock) limit() int   { return share.LimitOf(l.Owner) }
func (l *lock) shared() bool { return l.limit() != share.Exclusive }

// forSharers returns call with another script, and with the keys and the argument of sharers.lua.
func (b *backend) forSharers(script *redisconn.Script, name string, call redisconn.Call) redisconn.Call {
	call.Script = script
	call.Keys = slices.Insert(call.Keys, 0, b.layout.Sharers(name), b.layout.Expiries(name))
	call.Args = slices.Insert(call.Args, 0, any(redisconn.PublishCommand(b.conn.ShardedChannels())))
	return call
}

// Holders implements driver.Sharer.
func (b *backend) Holders(ctx context.Context, name string) ([]driver.Info, error) {
	holders, err := b.readHolders(ctx, name)
	if len(holders) == 0 {
		return nil, err
	}
	waiters, err := b.conn.Run(ctx, b.countWaiters(name))[0].Count()
	infos := make([]driver.Info, len(holders))
	for i := range holders {
		infos[i] = describe(holders, i)
		infos[i].Waiters = waiters
	}
	return infos, err
}

// holders returns the holders of each lock, ordered by their numbers, or its error. values has the contents of the lock keys.
func (b *backend) holders(ctx context.Context, names []string, values []redisnode.Value) ([][]redisnode.Value, []error) {
	all, errs := make([][]redisnode.Value, len(names)), make([]error, len(names))
	var shared []int
	var calls []redisconn.Call
	for i, v := range values {
		if v.Owner != "" {
			all[i] = values[i : i+1]
		}
		if share.LimitOf(v.Owner) != share.Exclusive {
			call := redisconn.Call{Keys: b.guard.AppendAnyCopies([]string{b.layout.Lock(names[i])}, names[i])}
			shared, calls = append(shared, i), append(calls, b.forSharers(sharedReadScript, names[i], call))
		}
	}
	if len(calls) == 0 {
		return all, errs
	}
	for k, r := range b.conn.Run(ctx, calls...) {
		if redisconn.WrongType(r.Err) { // the lock key is all there is
			continue
		}
		all[shared[k]], errs[shared[k]] = parseHolders(r)
	}
	return all, errs
}

// parseHolders reads a reply of shared_read.lua.
func parseHolders(r redisconn.Reply) (holders []redisnode.Value, _ error) {
	list, _ := r.Value.([]any)
	if len(list) == 0 || list[0] != int64(len(list)-1) {
		return nil, cmp.Or(r.Err, redisconn.Unexpected(r.Value))
	}
	for _, record := range list[1:] {
		v, err := redisnode.ParseTimed(record)
		if err != nil || v.Owner == "" {
			return nil, redisconn.Unexpected(record)
		}
		holders = append(holders, v)
	}
	slices.SortFunc(holders, func(a, b redisnode.Value) int { return cmp.Compare(a.Number, b.Number) })
	return holders, nil
}

// describe describes a lock by holder number i, if it has holders.
func describe(holders []redisnode.Value, i int) driver.Info {
	if len(holders) == 0 {
		return driver.Info{}
	}
	info := holders[i].Info()
	if limit := share.LimitOf(holders[0].Owner); limit != share.Exclusive {
		info.Sharers, info.Limit = len(holders), limit
	}
	return info
}
