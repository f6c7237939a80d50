package zkbackend

import (
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
)

func TestDefaultTTL(t *testing.T) {
	t.Parallel()
	const explicit = 20 * time.Second
	generous, strict := patient(t).Addr(), single(t)
	byNew := func(addr string, opts ...distlock.Option) *distlock.Client {
		c, err := New([]string{addr}, &Options{Root: testRoot(t)}, opts...)
		expect.NoError(t, err)
		return c
	}
	byURL := func(params string, opts ...distlock.Option) *distlock.Client {
		c, err := distlock.Open(t.Context(), "zookeeper://"+generous+"?prefix="+testRoot(t)+params, opts...)
		expect.NoError(t, err)
		return c
	}
	for name, c := range map[string]struct {
		client *distlock.Client
		ttl    time.Duration
	}{
		"New":                {byNew(generous), 40 * time.Second},
		"New with WithTTL":   {byNew(generous, distlock.WithTTL(explicit)), explicit},
		"Open":               {byURL(""), 40 * time.Second},
		"Open with ttl":      {byURL("&ttl=20s"), explicit},
		"Open with WithTTL":  {byURL("", distlock.WithTTL(explicit)), explicit},
		"server grants less": {byNew(strict), mustOpen(t, newTestBackend(t, nil, strict), time.Hour).Expiry().TTL},
	} {
		before := time.Now()
		lock, err := c.client.TryLock(t.Context(), name)
		expect.NoError(t, err)
		valid := c.ttl - c.ttl/10 - 2*time.Millisecond
		if from := lock.ValidUntil().Add(-valid); from.Before(before) || from.After(time.Now()) {
			t.Errorf("%s: valid for %v, want %v", name, lock.ValidUntil().Sub(before), valid)
		}
		expect.NoError(t, lock.Unlock())
		expect.NoError(t, c.client.Close())
	}
}
