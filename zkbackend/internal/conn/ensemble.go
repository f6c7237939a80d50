package conn

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/serverurl"
)

// Config says how to reach the servers. It must not change once a session has been opened.
type Config struct {
	Servers  []string      // each a valid "host:port"
	First    uint32        // index of the address to try first, modulo their number
	Resolver *net.Resolver // nil if Dial resolves names
	Dial     func(ctx context.Context, network, address string) (net.Conn, error)
	TLS      func() *tls.Config // returns a new one for each connection; default: nil, for plain connections
	Auth     []Auth
}

// Auth is one credential.
type Auth struct {
	Scheme      string
	Credentials []byte
}

// An Ensemble is a group of servers. Its sessions share what they learn about them.
type Ensemble struct {
	Config
	ctx          context.Context
	cancel       context.CancelCauseFunc
	server       atomic.Uint32         // the address to try next, counted from First
	hasConnected atomic.Bool           // a session has been opened, so the TLS settings were right once
	running      task.Tracker          // the goroutines of Go
	measurements task.Shared[struct{}] // see measure

	// The timeouts follow from these.
	latency   atomic.Int64  // a time.Duration: of the last heartbeat, or of a slower handshake after it
	timeouts  atomic.Uint32 // requests that have timed out since that heartbeat
	addresses atomic.Uint32 // how many the last lookup has found
}

// NewEnsemble returns an Ensemble without connecting to it.
func NewEnsemble(config Config) *Ensemble {
	if config.TLS == nil {
		config.TLS = func() *tls.Config { return nil }
	}
	e := &Ensemble{Config: config}
	e.measurements.Go = e.Go
	e.ctx, e.cancel = context.WithCancelCause(context.Background())
	return e
}

// Context returns a context that Close cancels.
func (e *Ensemble) Context() context.Context { return e.ctx }

// Go runs f in a goroutine that Close waits for. It may be called during Close.
func (e *Ensemble) Go(f func()) { e.running.Go(f) }

// errClosed is the cause of the sessions that Close has stopped.
var errClosed = fmt.Errorf("%w by Close", ErrEnded)

// Close ends the sessions that are still open, except those with HasLocks. If their server does not answer, Close gives
// up after a second, or after the timeout of a request if a session is reconnecting.
func (e *Ensemble) Close() {
	e.cancel(errClosed)
	e.running.Wait()
}

// An Address is a place where a server may listen.
type Address struct {
	Host     string // as the user has listed it; the server's certificate must match it
	HostPort string // for Dial
	spare    bool   // see withSpares
}

func (a Address) String() string {
	if host, _, _ := net.SplitHostPort(a.HostPort); host != a.Host {
		return a.Host + " at " + a.HostPort
	}
	return a.HostPort
}

// LookUp returns the current addresses of all servers, for a session with the timeout ttl. A dialer that gets a
// name takes the first address that accepts a connection, and a frozen server still does that.
//
// Nothing is cached, since an old address may now belong to another ensemble. If a lookup
// fails, the name stays in the list, and the dialer tries again and reports the error.
func (e *Ensemble) LookUp(ctx context.Context, ttl time.Duration) []Address {
	ctx, cancel := context.WithTimeout(ctx, e.headStart(ttl))
	defer cancel()
	found := make([][]string, len(e.Servers))
	var wg sync.WaitGroup
	for i, server := range e.Servers {
		if found[i] = []string{server}; e.Resolver != nil {
			wg.Go(func() { found[i] = serverurl.Addresses(ctx, e.Resolver, server) }) // Ensemble.server needs their fixed order
		}
	}
	wg.Wait()
	// The addresses of one name may belong to one machine, so the next server is another name's.
	var all []Address
	for n := range len(slices.MaxFunc(found, func(a, b []string) int { return len(a) - len(b) })) {
		for i, server := range e.Servers {
			if host, _, _ := net.SplitHostPort(server); n < len(found[i]) {
				all = append(all, Address{Host: host, HostPort: found[i][n]})
			}
		}
	}
	e.addresses.Store(uint32(len(all)))
	return all
}

const copies = 3 // of a single address

// withSpares lists a single address several times, since it may be a load balancer that gives each connection to
// another server. Only the copy that is tried first gets a long timeout. The spares give up soon, so that
// a frozen leader cannot hold up all copies.
func (e *Ensemble) withSpares(addrs []Address) []Address {
	if len(addrs) > 1 {
		return addrs
	}
	addrs = slices.Repeat(addrs, copies)
	first := (e.First + e.server.Load()) % copies
	for i := range uint32(copies) {
		addrs[i].spare = i != first
	}
	return addrs
}

// measure learns in the background how slow the server at a single address is. A server closes a session's earlier
// connection when a handshake arrives. So if it needs more than the head start, the spare handshakes let none succeed.
// Nor do they time out, so measure counts all copies as if they had. Otherwise its probe would give up too soon.
func (e *Ensemble) measure(addr Address, ttl time.Duration) {
	e.timeouts.Add(copies)
	e.measurements.Trigger(func() {
		began := time.Now()
		if err := e.probe(e.ctx, addr, ttl); err == nil {
			e.ExpectLatency(time.Since(began))
		}
	})
}

// DialAddress returns a network connection to a server, with TLS if that is configured.
func (e *Ensemble) DialAddress(ctx context.Context, addr Address) (net.Conn, error) {
	conn, err := e.Dial(ctx, "tcp", addr.HostPort)
	if err != nil && !hungUp(err) {
		return nil, err
	}
	config := e.TLS()
	if err == nil {
		conn, err = serverurl.Handshake(ctx, conn, config, addr.Host)
	}
	switch {
	case !hungUp(err):
		return conn, err
	case config != nil:
		return nil, errHungUpInTLS
	}
	return nil, errHungUp
}

// nextServer selects the server after this one, unless another goroutine has already done so.
func (e *Ensemble) nextServer(server uint32) { e.server.CompareAndSwap(server, server+1) }

// headStart returns how long a server may be silent before a session asks the next one too.
// This is one second, or an eighth of the session timeout if that is less: then there is time
// to save the session at another server. Slow servers get twice as long as the last reply took.
func (e *Ensemble) headStart(ttl time.Duration) time.Duration {
	return min(max(maxTimeout(ttl)/8, 2*time.Duration(e.latency.Load())), maxTimeout(ttl))
}

// requestTimeout returns how long a session waits for the reply to a request before it gives
// up the connection. It doubles each time all servers have failed to reply. A server can fall silent
// without closing the connection, but with a fixed timeout a slow ensemble could never be used.
func (e *Ensemble) requestTimeout(ttl time.Duration) time.Duration {
	rounds := min(e.timeouts.Load()/max(e.addresses.Load(), 1), 3)
	return min(e.headStart(ttl)<<rounds, maxTimeout(ttl))
}

// handshakeTimeout lets a handshake go on while the other servers have their head starts.
func (e *Ensemble) handshakeTimeout(addr Address, ttl time.Duration) time.Duration {
	if addr.spare {
		return e.headStart(ttl)
	}
	return min(e.requestTimeout(ttl)*time.Duration(max(e.addresses.Load(), 1)), maxTimeout(ttl))
}

func maxTimeout(ttl time.Duration) time.Duration {
	return min(max(ttl, 1600*time.Millisecond), 8*time.Second)
}

// ExpectLatency makes the timeouts allow for replies that take this long. A quick handshake says nothing
// about the servers' disks, so only a heartbeat lowers them again.
func (e *Ensemble) ExpectLatency(d time.Duration) {
	e.latency.Store(max(e.latency.Load(), int64(d)))
}
