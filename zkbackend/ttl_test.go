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
	const granted = 30 * time.Second
	addr, grantsLess := single(t), new(tap)
	grantsLess.onHello(func(r []byte) { copy(r[8:], int32s(int32(granted.Milliseconds()))) })
	byNew := func(o Options, opts ...distlock.Option) *distlock.Client {
		o.Root = testRoot(t)
		c, err := New([]string{addr}, &o, opts...)
		expect.NoError(t, err)
		return c
	}
	byURL := func(params string, opts ...distlock.Option) *distlock.Client {
		c, err := distlock.Open(t.Context(), "zookeeper://"+addr+"?prefix="+testRoot(t)+params, opts...)
		expect.NoError(t, err)
		return c
	}
	for name, c := range map[string]struct {
		client *distlock.Client
		ttl    time.Duration
	}{
		"New":                {byNew(Options{}), 40 * time.Second},
		"New with WithTTL":   {byNew(Options{}, distlock.WithTTL(explicit)), explicit},
		"Open":               {byURL(""), 40 * time.Second},
		"Open with ttl":      {byURL("&ttl=20s"), explicit},
		"Open with WithTTL":  {byURL("", distlock.WithTTL(explicit)), explicit},
		"server grants less": {byNew(Options{Dial: grantsLess.dial}), granted},
	} {
		before := time.Now()
		lock, err := c.client.Lock(soon(t), name)
		expect.NoError(t, err)
		valid := c.ttl - c.ttl/10 - 2*time.Millisecond
		if from := lock.ValidUntil().Add(-valid); from.Before(before) || from.After(time.Now()) {
			t.Errorf("%s: valid for %v, want %v", name, lock.ValidUntil().Sub(before), valid)
		}
		expect.NoError(t, lock.Unlock())
		expect.NoError(t, c.client.Close())
	}
}
