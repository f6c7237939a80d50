package redisbackend

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

func TestSpoiledReplies(t *testing.T) {
	redistest.AwaitAge(t, testbed.Redis(t).Addr())
	redistest.SpoilReplies(t, []string{testbed.Redis(t).Addr()}, func(clients []redis.UniversalClient, prefix string) (redistest.Driver, error) {
		return newBackend(clients[0], &Options{Prefix: prefix})
	})
}

func TestSpoiledMessageGrantsNothing(t *testing.T) {
	for _, text := range []string{"", "o.1", "o.1 17", "o.1  x", "o.1 -1 x", "o.1 1e3 x", "o.1 99999999999999999999 x"} {
		if m := parseMessage(text); m.name == "x" && m.number != 0 {
			t.Errorf("message %q grants the lock with number %d", text, m.number)
		}
	}
}

// The server has no replica, so no reply to WAIT confirms anything.
func TestSpoiledReplicaAck(t *testing.T) {
	for _, junk := range []any{nil, "", "1", int64(-1), true, []any{int64(1)}} {
		n := open(t, testbed.Redis(t).Addr(), &Options{ReplicaAck: ReplicaAck{N: 1, Timeout: time.Millisecond}})
		n.conn.Client.AddHook(spoiledWait(junk))
		l := n.lock(request("n"))
		_, err := l.Acquire(t.Context())
		for call, err := range map[string]error{"Acquire": err, "Renew": l.Renew(t.Context()), "Mark": l.Mark(t.Context(), time.Minute)} {
			if err == nil || errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("%s after the reply %#v to WAIT: %v, want an unknown outcome", call, junk, err)
			}
		}
	}
}

// spoiledWait returns a hook that replaces the reply to WAIT.
func spoiledWait(reply any) redis.Hook {
	return redistest.Hook{Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		err := send()
		if last := cmds[len(cmds)-1]; strings.EqualFold(last.Name(), "wait") {
			last.(*redis.Cmd).SetVal(reply)
		}
		return err
	}}
}
