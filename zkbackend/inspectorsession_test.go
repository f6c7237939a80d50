package zkbackend

import (
	"context"
	"net"
	"testing"
	"time"
)

// Each call has enough time for its requests, but not to connect.
func TestInspectorSessionOutlastsItsCaller(t *testing.T) {
	t.Parallel()
	const wait = 300 * time.Millisecond
	slowDial := func(ctx context.Context, network, address string) (net.Conn, error) {
		select {
		case <-time.After(2 * wait):
		case <-ctx.Done():
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	b := newTestBackend(t, &Options{Root: testRoot(t), Dial: slowDial}, single(t))
	eventually(t, "Inspect succeeds", func() bool {
		_, err := b.Inspect(within(t, wait), "a")
		return err == nil
	})
}
