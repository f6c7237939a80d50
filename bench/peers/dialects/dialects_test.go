// Package dialects runs Redis and Redlock on miniredis, and their scripts on an imitation of Lua 5.4. It is in
// this module, so that the library does not depend on miniredis.
package dialects

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
)

func TestMain(m *testing.M) {
	backendtest.Main(m, func(addrs []string, _ string, opts ...distlock.Option) (*distlock.Client, error) {
		return distlock.Open(context.Background(), urlOf(addrs), opts...)
	})
}

// strictLua makes the Lua of Redis behave like Lua 5.4 in two ways: unpack is in the table library, and
// math.min and math.max convert no strings. And TIME returns integers, as it has on Dragonfly.
const strictLua = `
local table, unpack = {insert = table.insert, concat = table.concat, sort = table.sort, unpack = unpack}, nil
local math = {
  floor = math.floor, ceil = math.ceil, abs = math.abs, huge = math.huge,
  min = function(a, b) return b < a and b or a end,
  max = function(a, b) return a < b and b or a end,
}
local redis = {pcall = redis.pcall, call = function(command, ...)
  local reply = redis.call(command, ...)
  return command == 'TIME' and {tonumber(reply[1]), tonumber(reply[2])} or reply
end}
`

func TestStrictLua(t *testing.T) {
	tier.Slow(t)
	var nodes []redis.UniversalClient
	for _, server := range testbed.RedisNodes(t, 3) {
		nodes = append(nodes, connect(t, server.Addr(), strictLua))
	}
	prefix := rand.Text()
	openRedis := func() (*distlock.Client, error) {
		return redisbackend.New(nodes[0], &redisbackend.Options{Prefix: prefix})
	}
	t.Run("redis", func(t *testing.T) { takeTurns(t, 10, openRedis) })
	t.Run("semaphore", func(t *testing.T) { takeTurns(t, 10, openRedis, distlock.WithLimit(2)) })
	t.Run("redlock", func(t *testing.T) {
		takeTurns(t, 10, func() (*distlock.Client, error) {
			return redlockbackend.New(nodes, &redlockbackend.Options{Prefix: prefix + "-redlock", NodeTimeout: 5 * time.Second})
		})
	})
}

// A scriptHook puts a prelude before each script. It reports errors of Lua, which a retry could hide.
type scriptHook struct {
	t       *testing.T
	prelude string
	hashes  sync.Map // of the changed scripts, by those of the originals
}

func (h *scriptHook) check(err error) error {
	if redis.HasErrorPrefix(err, "Error") || err != nil && (strings.Contains(err.Error(), "user_script") || strings.Contains(err.Error(), "traceback")) {
		h.t.Errorf("%.300v", err)
	}
	return err
}

func (h *scriptHook) change(cmds ...redis.Cmder) {
	for _, cmd := range cmds {
		switch args := cmd.Args(); cmd.Name() {
		case "eval":
			text := args[1].(string)
			args[1] = h.prelude + text
			h.hashes.Store(redis.NewScript(text).Hash(), redis.NewScript(h.prelude+text).Hash())
		case "evalsha":
			args[1], _ = h.hashes.LoadOrStore(args[1], "unknown")
		}
	}
}

func (*scriptHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h *scriptHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		h.change(cmd)
		return h.check(next(ctx, cmd))
	}
}

func (h *scriptHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		h.change(cmds...)
		return h.check(next(ctx, cmds))
	}
}

func connect(t *testing.T, addr, prelude string) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: addr})
	c.AddHook(&scriptHook{t: t, prelude: prelude})
	t.Cleanup(func() { c.Close() })
	return c
}

// takeTurns lets several Clients wait for a lock, and renew, inspect and release it.
func takeTurns(t *testing.T, rounds int, open func() (*distlock.Client, error), opts ...distlock.LockOption) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var clients sync.WaitGroup
	defer clients.Wait()
	for range 4 {
		c, err := open()
		if err != nil {
			t.Fatal(err)
		}
		clients.Go(func() {
			defer c.Close()
			for range rounds {
				err := distlock.Do(ctx, c, t.Name(), func(ctx context.Context, lock *distlock.Lock) error {
					_, err := c.Inspect(ctx, t.Name())
					return errors.Join(err, lock.Renew(ctx))
				}, opts...)
				if err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
}
