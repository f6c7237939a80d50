package conn

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// openDirect returns a Conn whose next call is direct, if the options allow that.
func openDirect(t *testing.T, o redis.Options) (*Conn, *faultproxy.Proxy) {
	proxy := testbed.Redis(t).Proxy(t)
	o.Addr, o.ContextTimeoutEnabled = proxy.Addr(), true
	c := open(t, redis.NewClient(&o))
	wantCopies(t.Context(), t, c, 1)
	c.direct.quick.Store(true)
	return c, proxy
}

// A lost reply delays a direct call, but the call does not fail, even if go-redis does not retry.
func TestDirectCallWithLostReply(t *testing.T) {
	t.Parallel()
	c, proxy := openDirect(t, redis.Options{MaxRetries: -1, ReadTimeout: time.Hour})
	proxy.SwallowReplies(1)
	wantCopies(t.Context(), t, c, 2)
}

// With some settings, go-redis ignores the deadline of a context.
func TestLoneCallerLeavesSilentServer(t *testing.T) {
	t.Parallel()
	var slow atomic.Bool
	for name, o := range map[string]redis.Options{
		"long timeout": {ReadTimeout: time.Hour},
		"no timeouts":  {ReadTimeout: -2, WriteTimeout: -2},
		"slow credentials": {CredentialsProvider: func() (string, string) {
			if slow.Load() {
				<-t.Context().Done()
			}
			return "", ""
		}},
	} {
		slow.Store(false)
		c, proxy := openDirect(t, o)
		slow.Store(true)
		if proxy.Cut(); o.CredentialsProvider != nil {
			proxy.Reset()
		}
		ctx, giveUp := context.WithCancel(t.Context())
		time.AfterFunc(patience/5, giveUp)
		done := make(chan error, 1)
		go func() { _, err := send(ctx, c); done <- err }()
		select {
		case err := <-done:
			if !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v, want Canceled", name, err)
			}
		case <-time.After(maxWait):
			t.Errorf("%s: Send has not returned, although its context has ended", name)
		}
	}
}

func TestCallerThatGivesUpLeavesServerSlow(t *testing.T) {
	t.Parallel()
	c, _ := openDirect(t, redis.Options{})
	c.direct.quick.Store(false)
	ctx, giveUp := context.WithCancel(t.Context())
	giveUp()
	if _, err := send(ctx, c); err == nil || c.direct.quick.Load() {
		t.Errorf("the error is %v; the server looks quick: %t", err, c.direct.quick.Load())
	}
}
