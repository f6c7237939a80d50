package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// distlock would repeat each failed Release for a TTL.
func TestStoppedPrimaryGetsEachScriptOnce(t *testing.T) {
	t.Parallel()
	server := testbed.Redis(t, testbed.Own())
	ctx, admin := t.Context(), open(t, server.Addr(), nil).raw
	u, err := serverurl.Parse("redis://" + server.Addr() + "?quarantine=0")
	expect.NoError(t, err)
	b, err := driverFor(u)
	expect.NoError(t, err)
	defer b.Close(ctx)
	n := &node{backend: b, t: t}
	first, second := n.acquire(request("first")), n.acquire(request("second"))
	expect.NoError(t, first.Renew(ctx))
	expect.NoError(t, admin.ConfigSet(ctx, "min-replicas-to-write", "1").Err())
	wantTransient(t, first.Renew(ctx))

	redistest.InTime(t, 250*time.Millisecond, func() error { // a direct call that takes longer is sent again
		expect.NoError(t, admin.ConfigResetStat(ctx).Err())
		wantTransient(t, n.renew(first, second)[1])
		l := n.lock(request("n"))
		_, err = l.Acquire(ctx)
		wantTransient(t, err)
		if err := l.Release(ctx); !errors.Is(err, driver.ErrNotHeld) {
			return fmt.Errorf("Release = %v, want ErrNotHeld", err)
		}
		if stats := admin.InfoMap(ctx, "commandstats").Item("Commandstats", "cmdstat_evalsha"); !strings.HasPrefix(stats, "calls=3,") {
			return fmt.Errorf("want two renewals and one acquire, got %s", stats)
		}
		return nil
	})
}

func TestRetriesReturnAfterStoppedWrites(t *testing.T) {
	t.Parallel()
	proxy := testbed.Redis(t, testbed.Own()).Proxy(t)
	ctx, n := t.Context(), open(t, proxy.Addr(), nil)
	redisconn.SpareStoppedPrimary(n.raw)
	read := func() error {
		replies, _ := redisconn.RunAll(ctx, n.raw, []redisconn.Call{n.guard.Read("n", "key")}, nil)
		return replies[0].Err
	}
	expect.NoError(t, read())
	expect.NoError(t, n.raw.ConfigSet(ctx, "min-replicas-to-write", "1").Err())
	wantTransient(t, read())
	expect.NoError(t, n.raw.ConfigSet(ctx, "min-replicas-to-write", "0").Err())
	proxy.FailReplies(1)
	expect.NoError(t, read())
}

// The refusal of one request says nothing about an earlier one.
func TestGrantBeforeStoppedWritesIsReleased(t *testing.T) {
	t.Parallel()
	ctx, addr := t.Context(), testbed.Redis(t, testbed.Own()).Addr()
	for _, earlier := range []string{"call", "copy"} {
		n := open(t, addr, nil, noRetries)
		expect.NoError(t, acquireScript.Load(ctx, n.raw).Err())
		stop := func() { n.raw.ConfigSet(ctx, "min-replicas-to-write", "1") }
		l := n.lock(request("n"))
		if earlier == "call" {
			n.acquireLock(l)
			stop()
		} else {
			n.conn.Client.AddHook(redistest.Hook{Command: func(_ context.Context, cmd redis.Cmder, send func() error) error {
				if cmd.Name() == "evalsha" && cmd.Args()[1] == acquireScript.Hash() && send() == nil {
					stop()
				}
				return send()
			}})
		}
		_, err := l.Acquire(ctx)
		wantTransient(t, err)
		expect.NoError(t, n.raw.ConfigSet(ctx, "min-replicas-to-write", "0").Err())
		if err := l.Release(ctx); err != nil || n.exists(l.key()) {
			t.Errorf("Release has left the grant of an earlier %s: %v", earlier, err)
		}
	}
}
