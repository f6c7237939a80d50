package redisbackend

import (
	"cmp"
	"context"
	_ "embed"
	"slices"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/share"
)

// A shared lock differs from an exclusive one in its owner, which ends with the limit, and in its
// scripts. sharers.lua describes the algorithm.

var (
	//go:embed sharers.lua
	sharersSource string
	//go:embed sharer_release.lua
	sharerReleaseSource string
	//go:embed sharer_extend.lua
	sharerExtendSource string
	//go:embed sharer_read.lua
	sharerReadSource string

	sharerAcquireScript = redisnode.NewScript(redisnode.QuarantineSource + queueSource + sharersSource + acquireSource + mergeSource)
	sharerReleaseScript = redisnode.NewScript(queueSource + sharersSource + sharerReleaseSource)
	sharerExtendScript  = redisnode.NewScript(queueSource + sharersSource + sharerExtendSource)
	sharerReadScript    = redisnode.NewScript(queueSource + sharersSource + sharerReadSource)
)

var _ driver.Sharer = (*redisDriver)(nil)

// NewSharedLock implements driver.Sharer.
func (d *redisDriver) NewSharedLock(r driver.Request, limit int) driver.Lock {
	r.Owner = share.Tag(r.Owner, limit)
	return d.NewLock(r)
}

func (l *lock) limit() int   { return share.LimitOf(l.Owner) }
func (l *lock) shared() bool { return l.limit() != share.Exclusive }

// forSharers returns call with another script, and with the keys and the argument of sharers.lua.
func (d *redisDriver) forSharers(script *redisnode.Script, name string, call redisnode.Call) redisnode.Call {
	call.Script = script
	call.Keys = slices.Insert(call.Keys, 0, d.layout.Sharers(name), d.layout.Expiries(name))
	call.Args = slices.Insert(call.Args, 0, any(redisnode.PublishCommand(d.shards.sharded())))
	return call
}

// holders returns the holders of a lock, ordered by their numbers. v is the content of its lock key.
func (d *redisDriver) holders(ctx context.Context, name string, v redisnode.Value) ([]redisnode.Value, error) {
	if v.Owner == "" {
		return nil, nil
	}
	if share.LimitOf(v.Owner) == share.Exclusive {
		return []redisnode.Value{v}, nil
	}
	key := d.layout.Lock(name)
	r := d.runUnconfirmed(ctx, d.forSharers(sharerReadScript, name, redisnode.Call{Keys: []string{key}}))[0]
	list, _ := r.Value.([]any)
	if len(list) == 0 || list[0] != int64(len(list)-1) {
		return nil, cmp.Or(r.Err, redisnode.Unexpected(r.Value))
	}
	holders := make([]redisnode.Value, len(list)-1)
	for i, record := range list[1:] {
		var err error
		if holders[i], err = (redisnode.Reply{Value: record}).Content(key); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(holders, func(a, b redisnode.Value) int { return cmp.Compare(a.Number, b.Number) })
	return holders, nil
}

// describe describes a lock without its waiters. v is the content of its lock key.
func (d *redisDriver) describe(ctx context.Context, name string, v redisnode.Value) (driver.Info, error) {
	holders, err := d.holders(ctx, name, v)
	if len(holders) == 0 {
		return driver.Info{}, err
	}
	info := holders[0].Info()
	if limit := share.LimitOf(holders[0].Owner); limit != share.Exclusive {
		info.Sharers, info.Limit = len(holders), limit
	}
	return info, nil
}
