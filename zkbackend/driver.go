package zkbackend

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
)

var (
	_ driver.SessionDriver = (*backend)(nil)
	_ driver.Sharer        = (*backend)(nil)
)

// A backend is the driver for one ensemble.
type backend struct {
	servers  []string      // each a "host:port"
	resolver *net.Resolver // nil if the user's Dial resolves names
	opts     Options
	layout   layout
	ctx      context.Context // canceled by Close
	close    context.CancelCauseFunc
	running  sync.WaitGroup // goroutines of sessions and connections
	server   atomic.Uint32  // the server to connect to next: an index into the addresses, modulo their number

	inspector    inspector
	scoped       bool        // Wipe is allowed
	shareAbove   string      // the Root whose parents are shared, or ""; see aclFor
	visitor      bool        // see errUnused
	hasConnected atomic.Bool // a session has been opened, so the TLS settings were right once

	// The timeouts follow from these.
	latency   atomic.Int64  // a time.Duration: of the last heartbeat, or of a slower handshake after it
	timeouts  atomic.Uint32 // requests that have timed out since that heartbeat
	addresses atomic.Uint32 // how many the last lookup has found
}

func makeBackend(servers []string, o Options) *backend {
	b := &backend{servers: servers, opts: o, layout: layout{o.Root}}
	b.ctx, b.close = context.WithCancelCause(context.Background())
	b.inspector.maxIdle = 10 * time.Second
	switch {
	case len(o.ACL) > 0:
	case len(o.Auth) > 0:
		b.opts.ACL, b.shareAbove = zk.AuthACL(zk.PermAll), o.Root
	default:
		b.opts.ACL = zk.WorldACL(zk.PermAll)
	}
	if o.Dial == nil {
		b.opts.Dial, b.resolver = new(net.Dialer).DialContext, net.DefaultResolver
	}
	b.server.Store(uint32(rand.Int32()))
	return b
}

var capabilities = driver.Capabilities{
	Backend: "zookeeper", Fencing: true, FIFO: true, SharedSession: true, Push: true, Inspect: true, Marks: true, List: true, Sharing: true,
	MinTTL: time.Second, MaxTTL: math.MaxInt32 * time.Millisecond, TTLQuantum: time.Millisecond,
	RenewalsPerTTL: 6,
}

// Capabilities implements driver.Driver.
func (b *backend) Capabilities() driver.Capabilities { return capabilities }

// Check opens a session. That fails if the server is too old, if a permission is missing,
// or if another version of distlock uses Root.
func (b *backend) Check(ctx context.Context) error {
	s, _, err := b.openSession(ctx, locklessTTL)
	if err == nil {
		_ = s.End(ctx) // if this fails, the session times out
	}
	if errors.Is(err, errUnused) {
		return nil
	}
	return err
}

// Close ends the sessions that are still open. If their server does not answer, Close gives
// up after a second, or after requestTimeout if a session is reconnecting.
func (b *backend) Close(context.Context) error {
	b.close(errEnded)
	b.running.Wait()
	return nil
}

// String names the servers in the errors of package distlock.
func (b *backend) String() string { return strings.Join(b.servers, ",") }
