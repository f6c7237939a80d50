package redisconn

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/serverurl"
	"example.com/distlock/internal/test/expect"
)

func TestDialsExplainOnlyTheLastFailure(t *testing.T) {
	dial := func(err error) error { return &net.OpError{Op: "dial", Net: "tcp", Err: err} }
	for name, next := range map[string]error{"success": nil, "timeout": dial(os.ErrDeadlineExceeded), "canceled": dial(context.Canceled)} {
		var d Dials
		dialed := d.Watch(new(serverurl.URL)).Dialed
		dialed(dial(syscall.ECONNREFUSED))
		if err := d.Explain(context.Canceled); !strings.Contains(err.Error(), "refused") || !errors.Is(err, context.Canceled) || errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("got %v, want the context's error with the text of the refusal", err)
		}
		dialed(next)
		if err := d.Explain(context.Canceled); err.Error() != context.Canceled.Error() {
			t.Errorf("after a dial with the result %s: got %v, want no refusal", name, err)
		}
	}
}

func TestRenewalTimeoutLeavesNoSpareAndAllowsOneDial(t *testing.T) {
	t.Parallel()
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	defer c.Close()
	expect.NoError(t, c.Ping(t.Context()).Err())
	var d Dials
	urgent, eventually := d.Watch(new(serverurl.URL)).Urgent, expect.Within(10*time.Second, time.Millisecond)
	d.RenewalTimedOut(c, time.Now())
	eventually(t, "the spare connection is closed", func() bool { return c.PoolStats().TotalConns == 0 })
	eventually(t, "a request is urgent", func() bool { return !urgent("another:1", time.Time{}) && urgent(c.Options().Addr, time.Time{}) })
	if urgent(c.Options().Addr, time.Time{}) {
		t.Error("a second request is urgent too")
	}
}
