//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/fence"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

// This file tests how Redis 6.0 differs, as docs/deploying/redis.md#redis-60 describes it. The rows test the rest.

// accepted returns ACL rules without those that the manual leaves out for p.
func (p program) accepted(rules []string) []string {
	return slices.DeleteFunc(slices.Clone(rules), func(rule string) bool {
		return p == redis60 && (rule == "resetchannels" || rule[0] == '&' || rule == "+hrandfield")
	})
}

func startRedis60(t *testing.T, opts ...testbed.Option) *testbed.Server {
	return testbed.Redis(t, append(opts, testbed.Own(), testbed.RedisProgram(redis60.path(t)))...)
}

// wantPermanent checks that err is permanent, and contains all texts.
func wantPermanent(t *testing.T, err error, texts ...string) {
	t.Helper()
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok {
		t.Fatalf("got %v, want a permanent error", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q lacks %q", err, text)
		}
	}
}

func TestRedis60RefusesSharedLocks(t *testing.T) {
	s := startRedis60(t)
	c := openURL(t, "redis://"+s.Addr())
	for _, mode := range []distlock.LockOption{distlock.Shared(), distlock.WithLimit(2)} {
		_, err := c.Lock(t.Context(), "a", mode, distlock.WithWait(patience))
		wantPermanent(t, err, "Shared, WithLimit", "needs Redis 6.2", "is Redis 6.0.", s.Addr())
		if !errors.Is(err, distlock.ErrUnsupported) {
			t.Errorf("%v does not match ErrUnsupported", err)
		}
	}
	if keys := admin(t, s).Keys(t.Context(), "*:a").Val(); len(keys) > 0 {
		t.Errorf("the server has the keys %q", keys)
	}
}

// If a later 6.0 obeyed the setting, the warning would be wrong.
func TestRedis60IgnoresMinReplicas(t *testing.T) {
	s := startRedis60(t, testbed.RedisArgs("--min-replicas-to-write", "1"))
	if err := admin(t, s).Set(t.Context(), "a", "b", 0).Err(); !redis.HasErrorPrefix(err, "NOREPLICAS") {
		t.Fatalf("a plain write: %v", err)
	}
	var log strings.Builder
	c := openURL(t, "redis://"+s.Addr(), distlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	lock, err := c.TryLock(t.Context(), "a")
	must(t, err)
	must(t, errors.Join(lock.Unlock(), c.Close()))
	if want := "scripts ignore min-replicas-to-write"; !strings.Contains(log.String(), want) {
		t.Errorf("the log lacks %q:\n%s", want, &log)
	}
}

// Scripts of 6.0 word their errors differently, and check the memory limit in their own way.
func TestRedis60WhenFullOrDemoted(t *testing.T) {
	for _, scheme := range []string{"redis", "redlock"} {
		s := startRedis60(t)
		url, server := scheme+"://"+s.Addr(), admin(t, s)
		if scheme == "redlock" {
			url += "?node_timeout=5s"
		}
		holder, rival := openURL(t, url), openURL(t, url)
		job := func(ctx context.Context, lock *distlock.Lock) error {
			return errors.Join(server.ConfigSet(ctx, "maxmemory", "1").Err(), lock.Renew(ctx))
		}
		_, err := distlock.Once(t.Context(), holder, "job", time.Hour, job)
		must(t, err)
		if _, err := rival.TryLock(t.Context(), "other"); !errors.Is(err, distlock.ErrUnavailable) {
			t.Errorf("%s: TryLock on a full server: %v", scheme, err)
		}
		must(t, server.ConfigSet(t.Context(), "maxmemory", "0").Err())
		if ran, err := distlock.Once(t.Context(), rival, "job", time.Hour, job); ran || err != nil {
			t.Errorf("%s: the job ran again: %t, %v", scheme, ran, err)
		}

		lock, err := holder.Lock(t.Context(), "held")
		must(t, err)
		must(t, server.ReplicaOf(t.Context(), "127.0.0.1", "0").Err())
		if _, err := rival.TryLock(t.Context(), "held"); !errors.Is(err, distlock.ErrUnavailable) {
			t.Errorf("%s: TryLock on a replica: %v", scheme, err)
		}
		if _, err := rival.Inspect(t.Context(), "held"); !errors.Is(err, distlock.ErrUnavailable) {
			t.Errorf("%s: Inspect on a replica: %v", scheme, err)
		}
		must(t, server.ReplicaOf(t.Context(), "no", "one").Err())
		must(t, lock.Unlock())
	}
}

func TestRedis60Permissions(t *testing.T) {
	s := startRedis60(t)
	login := func(rules ...string) string {
		name := fmt.Sprint("user", len(rules))
		must(t, admin(t, s).ACLSetUser(t.Context(), name, append([]string{"reset", "on", ">pw"}, rules...)...).Err())
		return name + ":pw@" + s.Addr()
	}
	for _, backend := range []string{"redis", "redlock"} {
		url := func(rules ...string) string {
			if backend == "redis" {
				return "redis://" + login(rules...)
			}
			return "redlock://" + login(rules...) + "?node_timeout=5s"
		}
		rules := redis60.accepted(redistest.DocumentedRules(t, backend))
		_, err := openURL(t, url("+info")).TryLock(t.Context(), "a")
		needed := strings.Join(rules, " ")
		if backend == "redlock" { // locks work without the rules for copies
			needed, _, _ = strings.Cut(needed, " +hset")
		}
		wantPermanent(t, err, "ACL rules "+needed)
		must(t, lockListAndForget(t.Context(), url(append(rules, redistest.DocumentedRules(t, "list")...)...)))
	}

	rules := append(redis60.accepted(redistest.DocumentedRules(t, "redis")), "-info")
	_, err := openURL(t, "redis://"+login(rules...)).TryLock(t.Context(), "a")
	wantPermanent(t, err, "HRANDFIELD", "+info")
}

func TestRedis60Fence(t *testing.T) {
	s := startRedis60(t, testbed.RedisUser(appUser.name, appUser.password, redistest.DocumentedRules(t, "fence")...))
	c := redis.NewClient(&redis.Options{Addr: s.Addr(), Username: appUser.name, Password: appUser.password})
	defer c.Close()
	claim := func(token distlock.Token) error {
		return c.Watch(t.Context(), func(tx *redis.Tx) error { return redisfence.Fence{}.Claim(t.Context(), tx, "a", token) })
	}
	must(t, errors.Join(claim(64), claim(96), claim(96)))
	if err := claim(64); !errors.Is(err, fence.ErrStale) {
		t.Errorf("an earlier token: %v", err)
	}
}

// Unlike the rows' harness, RunURL calls the driver, and must find out by itself that there are no shared locks.
func TestRedis60OnURL(t *testing.T) {
	conformance.RunURL(t, "redis://"+startRedis60(t).Addr())
}
