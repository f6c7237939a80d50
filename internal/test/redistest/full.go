package redistest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/redisnode"
)

// FullServers checks what still works when the servers reach maxmemory in the middle of a job. open returns
// a new Client with this prefix and a TTL of at least 20 s. If that has a quarantine, FullServers ends it. sharing
// adds shared locks. The servers are the primaries, and are full afterwards.
func FullServers(t *testing.T, open func() *distlock.Client, prefix string, sharing bool, servers ...*redis.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	for _, s := range servers {
		must("EndQuarantine", EndQuarantine(ctx, s, prefix))
	}

	holder := open()
	modes := [][]distlock.LockOption{nil}
	if sharing {
		modes = append(modes, []distlock.LockOption{distlock.Shared()})
	}
	var held, stuck []*distlock.Lock
	for i, mode := range modes {
		for kind, locks := range map[string]*[]*distlock.Lock{"held": &held, "stuck": &stuck} {
			l, err := holder.Lock(ctx, fmt.Sprint(kind, i), mode...)
			must("Lock", err)
			*locks = append(*locks, l)
		}
	}
	_, err := distlock.Once(ctx, holder, "job", time.Hour, func(context.Context, *distlock.Lock) (err error) {
		for _, s := range servers {
			err = errors.Join(err, s.ConfigSet(ctx, "maxmemory", "1").Err())
		}
		return err
	})
	must("Once", err)
	for _, l := range held {
		must("Renew", l.Renew(ctx))
		must("Unlock", l.Unlock())
	}
	for _, mode := range modes {
		if _, err := open().TryLock(ctx, "new", mode...); err == nil || !strings.Contains(err.Error(), "maxmemory") {
			t.Errorf("TryLock: %v, want an error that names maxmemory", err)
		}
	}

	for _, s := range servers { // the next Client with a quarantine must begin one
		_, _ = s.Pipelined(ctx, func(p redis.Pipeliner) error { // a shard refuses the records of the others
			for bucket := range redisnode.Buckets {
				p.Del(ctx, redisnode.Layout{Prefix: prefix}.History(bucket))
			}
			return nil
		})
	}
	operator := open()
	for _, l := range stuck {
		info, err := operator.Inspect(ctx, l.Name())
		must("Inspect", err)
		if info.Token != l.Token() {
			t.Errorf("Inspect: %+v, want the token %v", info, l.Token())
		}
	}
	removed := 0
	for l, err := range operator.Locks(ctx, "stuck") {
		must("Locks", err)
		must("ForceUnlock", operator.ForceUnlock(ctx, l.Name, l.Token))
		removed++
	}
	for _, l := range stuck {
		if err := l.Renew(ctx); !errors.Is(err, distlock.ErrLost) {
			t.Errorf("Renew after ForceUnlock: %v", err)
		}
	}
	for mark, err := range operator.Marks(ctx, "") {
		must("Marks", err)
		found, err := operator.Forget(ctx, mark.Name)
		if must("Forget", err); found {
			removed++
		}
	}
	if removed != len(stuck)+1 {
		t.Errorf("removed %d locks and marks, want %d and one", removed, len(stuck))
	}
}
