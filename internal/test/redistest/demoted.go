package redistest

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
)

// OnlyPrimaryAnswers checks that d trusts no server whose data may be old. A proxy keeps its connections to
// a primary that was demoted, and a caller that believed its "held" or "done" would skip work. The servers
// are replicas afterwards.
func OnlyPrimaryAnswers(t *testing.T, d driver.Driver, servers ...*redis.Client) {
	ctx := t.Context()
	newLock := func() driver.Lock {
		return d.NewLock(driver.Request{Name: "job", Owner: rand.Text(), TTL: time.Minute, Lost: func(error) {}})
	}
	onAll := func(command func(*redis.Client) *redis.StatusCmd) {
		for _, s := range servers {
			if err := command(s).Err(); err != nil {
				t.Fatal(err)
			}
		}
	}
	want := func(call string, err error, text string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%s: %v, want %s", call, err, text)
		}
	}
	holder := newLock()
	if _, err := holder.Acquire(ctx); err != nil {
		t.Fatal(err)
	}

	onAll(func(s *redis.Client) *redis.StatusCmd { return s.ConfigSet(ctx, "min-replicas-to-write", "1") })
	_, err := newLock().Acquire(ctx)
	want("Acquire on a primary that is cut off", err, "NOREPLICAS")

	onAll(func(s *redis.Client) *redis.StatusCmd { return s.ReplicaOf(ctx, "127.0.0.1", "0") })
	_, err = newLock().Acquire(ctx)
	want("Acquire", err, "READONLY")
	_, err = holder.(driver.Marker).Marked(ctx)
	want("Marked", err, "READONLY")
	_, err = d.(driver.Inspector).Inspect(ctx, "job")
	want("Inspect", err, "READONLY")
}
