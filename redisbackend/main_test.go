package redisbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) {
	backendtest.Main(m, func(addrs []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		return New(redis.NewClient(&redis.Options{Addr: addrs[0]}), &Options{Prefix: prefix}, opts...)
	})
}

// node is a driver with helpers for tests.
type node struct {
	*backend
	raw      *redis.Client // sends commands directly to the server
	t        testing.TB
	warnings []string // warnings of check
}

func (n *node) check() error {
	n.OnWarning(func(err error) { n.warnings = append(n.warnings, err.Error()) })
	return n.Check(n.t.Context())
}

// ttl is so long that no lock expires during a test.
const ttl = 30 * time.Second

// open returns a driver for the server at addr. The driver has a unique prefix unless o
// contains one, and no quarantine unless o has a length. See also openDefault.
func open(t testing.TB, addr string, o *Options, tweak ...func(*redis.Options)) *node {
	t.Helper()
	if o == nil {
		o = &Options{}
	}
	o.NoQuarantine = o.Quarantine == 0
	return openExactly(t, addr, o, tweak...)
}

// openDefault returns a driver with the default quarantine, which has checked its server. prefix may be empty.
func openDefault(t testing.TB, addr, prefix string, tweak ...func(*redis.Options)) *node {
	t.Helper()
	n := openExactly(t, addr, &Options{Prefix: prefix}, tweak...)
	expect.NoError(t, n.check())
	return n
}

func openExactly(t testing.TB, addr string, o *Options, tweak ...func(*redis.Options)) *node {
	t.Helper()
	opt := &redis.Options{Addr: addr, ReadTimeout: maxWait}
	for _, f := range tweak {
		f(opt)
	}
	c := redis.NewClient(opt)
	if o.Prefix == "" {
		o.Prefix = "t-" + rand.Text()
	}
	d, err := newBackend(c, o)
	if err != nil {
		t.Fatal(err)
	}
	raw := redis.NewClient(&redis.Options{Addr: addr, ReadTimeout: maxWait})
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		if err := d.Close(ctx); err != nil {
			t.Errorf("Close: %v", err)
		}
		_ = c.Close()
		_ = raw.Close()
	})
	return &node{backend: d, raw: raw, t: t}
}

func noRetries(o *redis.Options) { o.MaxRetries, o.DialerRetries = -1, 1 }

var owners atomic.Int64

func newOwner() string { return fmt.Sprintf("owner-%016d", owners.Add(1)) }

func request(name string) driver.Request {
	return driver.Request{Name: name, Owner: newOwner(), TTL: ttl, Metadata: "test", Lost: func(error) {}}
}

// heldLock is a lock that a test has acquired.
type heldLock struct {
	*lock
	Number uint64
}

func (n *node) lock(req driver.Request) *lock { return n.NewLock(req).(*lock) }

// acquire acquires a free lock.
func (n *node) acquire(req driver.Request) heldLock {
	n.t.Helper()
	return n.acquireLock(n.lock(req))
}

func (n *node) acquireLock(l *lock) heldLock {
	n.t.Helper()
	g, err := l.Acquire(n.t.Context())
	if err != nil {
		n.t.Fatalf("Acquire of %q: %v", l.Name, err)
	}
	return heldLock{l, g}
}

// wantHeld tries to acquire a lock and expects that another owner has it.
func (n *node) wantHeld(l *lock) *driver.HeldError {
	n.t.Helper()
	_, err := l.Acquire(n.t.Context())
	if err == nil {
		n.t.Fatalf("two holders at once: %q was granted twice", l.Name)
	}
	var held *driver.HeldError
	if !errors.As(err, &held) {
		n.t.Fatalf("Acquire of %q = %v, want a HeldError", l.Name, err)
	}
	return held
}

func (n *node) renew(held ...heldLock) []error {
	locks := make([]driver.Lock, len(held))
	for i, h := range held {
		locks[i] = h.lock
	}
	return n.RenewAll(n.t.Context(), locks)
}

func (n *node) value(name string) redisnode.Value {
	n.t.Helper()
	s, err := n.raw.Get(n.t.Context(), n.layout.Lock(name)).Result()
	if err != nil {
		n.t.Fatalf("GET of the lock key of %q: %v", name, err)
	}
	v, err := redisnode.ParseValue(s)
	if err != nil {
		n.t.Fatalf("lock key of %q contains %q: %v", name, s, err)
	}
	return v
}

func (n *node) pttl(key string) time.Duration {
	n.t.Helper()
	d, err := n.raw.PTTL(n.t.Context(), key).Result()
	if err != nil {
		n.t.Fatal(err)
	}
	return d
}

func (n *node) exists(key string) bool {
	n.t.Helper()
	k, err := n.raw.Exists(n.t.Context(), key).Result()
	if err != nil {
		n.t.Fatal(err)
	}
	return k == 1
}

func (n *node) set(key, value string) {
	n.t.Helper()
	if err := n.raw.Set(n.t.Context(), key, value, 0).Err(); err != nil {
		n.t.Fatal(err)
	}
}

// wantPermanent expects a permanent error that contains all texts.
func wantPermanent(t testing.TB, err error, texts ...string) {
	t.Helper()
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok {
		t.Fatalf("error is %v, want a PermanentError", err)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("error %q does not contain %q", err, text)
		}
	}
}

func wantTransient(t testing.TB, err error) {
	t.Helper()
	var p *driver.PermanentError
	if err == nil || errors.As(err, &p) || errors.Is(err, driver.ErrNotHeld) || errors.Is(err, driver.ErrHeld) {
		t.Fatalf("error is %v, want an error that makes distlock retry", err)
	}
}

const maxWait = 30 * time.Second

var eventually = expect.Within(maxWait, 5*time.Millisecond)
