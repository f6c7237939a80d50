//go:build deployments

package deployments

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/serverurl"
)

// TestPostgresComesBackEmpty starts a process after a server on another machine has lost its data.
func TestPostgresComesBackEmpty(t *testing.T) {
	cases{
		"default": func(t *testing.T) {
			held, rival := loseData(t, "")
			checkOneHolder(t, held, rival, usualPause)
		},
		"no-quarantine": func(t *testing.T) {
			held, rival := loseData(t, "0")
			checkTwoHolders(t, held, rival)
		},
	}.run(t)
}

// loseData returns a lock that the server has lost, and a new Client. The empty server is prepared before the fault, so
// that a slow machine does not hide a second holder.
func loseData(t *testing.T, quarantine string) (*distlock.Lock, *distlock.Client) {
	d, empty := startPostgres(t, postgresSetup{}), startPostgres(t, postgresSetup{})
	d.quarantine = quarantine
	var address atomic.Pointer[string]
	address.Store(new(d.primary.Addr()))
	open := func() *distlock.Client {
		return openAdjusted(t, faultproxy.Remote(d.url(t)), func(u *serverurl.URL) {
			u.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, *address.Load())
			}
		})
	}
	held := take(t, open(), "job")
	d.primary.Kill(t)
	empty.primary.Restart(t, true)
	address.Store(new(empty.primary.Addr()))
	return held, open()
}
