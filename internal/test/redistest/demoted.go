package redistest

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
)

// OnlyPrimaryAnswers checks that d trusts no server whose data may be old. A proxy sends requests to a primary
// that has been replaced, and a caller that believed its "held", "no mark" or "not yours" would skip or repeat
// work. The servers are replicas afterwards.
func OnlyPrimaryAnswers(t *testing.T, d driver.Driver, servers ...*redis.Client) {
	onAll := func(command ...any) {
		for _, s := range servers {
			if err := s.Do(t.Context(), command...).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if _, err := newLock(d, "job").Acquire(t.Context()); err != nil {
		t.Fatal(err)
	}

	onAll("CONFIG", "SET", "min-replicas-to-write", "1")
	t.Run("no replicas", func(t *testing.T) { NoAnswers(t, d, "NOREPLICAS") })
	if err := d.(interface{ Ping(context.Context) error }).Ping(t.Context()); err != nil {
		t.Errorf("Ping of a primary without replicas: %v", err)
	}

	onAll("CONFIG", "SET", "maxmemory", "1")
	t.Run("no replicas and no memory", func(t *testing.T) { NoAnswers(t, d, "NOREPLICAS") })
	onAll("CONFIG", "SET", "maxmemory", "0")

	onAll("CONFIG", "SET", "min-replicas-to-write", "0")
	onAll("REPLICAOF", "127.0.0.1", "0")
	t.Run("replica", func(t *testing.T) { NoAnswers(t, d, "READONLY", "is a replica") })
}

// NoAnswers checks that each call of d fails with one of the texts. Somebody must hold the lock "job".
func NoAnswers(t *testing.T, d driver.Driver, texts ...string) {
	ctx := t.Context()
	want := func(call string, err error) {
		t.Helper()
		for _, text := range texts {
			if err != nil && strings.Contains(err.Error(), text) {
				return
			}
		}
		t.Errorf("%s: %v, want one of %q", call, err, texts)
	}
	for _, name := range []string{"job", "free"} {
		_, err := newLock(d, name).Acquire(ctx)
		want("Acquire of "+name, err)
		_, err = d.(driver.Inspector).Inspect(ctx, name)
		want("Inspect of "+name, err)
		want("ReadAll of "+name, d.(optional.BatchReader).ReadAll(ctx, []string{"other", name})[1].Err)
		want("Remove of "+name, d.(driver.Inspector).Remove(ctx, name, 1))
		want("Extend of "+name, d.(driver.Extender).Extend(ctx, name, 1, time.Minute))
		_, _, err = d.(driver.Lister).Locks(name)(ctx)
		want("Locks of "+name, err)
	}
	unknown := newLock(d, "free").(driver.Marker) // as is a lock that a newer primary has granted
	want("Renew", unknown.Renew(ctx))
	want("Mark", unknown.Mark(ctx, time.Minute))
	_, err := unknown.Marked(ctx)
	want("Marked", err)
	_, _, err = d.(driver.Lister).Marks("")(ctx)
	want("Marks", err)
	_, err = d.(driver.Lister).Forget(ctx, "free")
	want("Forget", err)
}

func newLock(d driver.Driver, name string) driver.Lock {
	return d.NewLock(driver.Request{Name: name, Owner: rand.Text(), TTL: time.Minute, Lost: func(error) {}})
}
