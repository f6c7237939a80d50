package zkbackend

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestStreamOfCallsSparesRefusingServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var dials atomic.Int32
		refusal := errors.New("connection refused")
		b := makeBackend([]string{"a:1"}, Options{Root: "/a", Dial: func(context.Context, string, string) (net.Conn, error) {
			dials.Add(1)
			return nil, refusal
		}})
		defer b.Close(t.Context())
		for began := time.Now(); time.Since(began) < time.Second; time.Sleep(time.Millisecond) {
			if _, _, err := b.OpenSession(t.Context(), longTTL); !errors.Is(err, refusal) {
				t.Fatalf("OpenSession: %v, want %v", err, refusal)
			}
		}
		if n := dials.Load(); n > 25 {
			t.Errorf("%d dials in a second", n)
		}
	})
}
