package redisconn

import (
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"example.com/distlock/internal/serverurl"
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
