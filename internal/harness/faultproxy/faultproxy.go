// Package faultproxy is a TCP proxy that simulates network faults. It can cut a connection
// in one or both directions, delay data, lose replies and reset connections. The
// server behind it keeps running.
//
// A cut works like a network that loses packets: nothing arrives and nobody sees an
// error. The proxy buffers the data and delivers it after [Proxy.Heal], even if the
// sender has closed its connection. So a request can arrive long after its caller gave
// up. Unlike a real network, the proxy still accepts connections during a cut: the client
// can connect but gets no reply, where otherwise the connect might hang.
package faultproxy

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"example.com/distlock/internal/harness/precise"
)

// direction is the direction in which data passes the proxy.
type direction int

const (
	requests direction = iota // client to server
	replies                   // server to client
)

// maxBuffered limits the buffered bytes per connection and direction. At the limit, the
// proxy stops reading, so the sender blocks as it would on a full TCP window.
const maxBuffered = 4 << 20

// Stats are counters since New.
type Stats struct {
	Conns        int   // accepted connections
	Open         int   // connections that are open now
	RequestBytes int64 // bytes forwarded to the server
	ReplyBytes   int64 // bytes forwarded to the client
	Lost         int   // replies lost by SwallowReplies and FailReplies
}

// Option configures a proxy at New.
type Option func(*Proxy)

// WithInspect calls f with all data that clients send. first is true for the first data
// of a connection. The proxy forwards out instead of data. If tag is not empty, it
// becomes the connection's tag for [Proxy.CutTag], from these bytes on. Until then the
// tag is "".
func WithInspect(f func(first bool, data []byte) (out []byte, tag string)) Option {
	return func(p *Proxy) { p.inspect = f }
}

// Proxy forwards TCP connections to one target. Its methods are safe for concurrent use.
// They affect both open and new connections, unless their comments say otherwise.
type Proxy struct {
	target  string
	ln      net.Listener // nil after NewDialer
	inspect func(bool, []byte) ([]byte, string)

	mu       sync.Mutex
	changed  chan struct{} // closed and replaced when one of the fields below changes
	cut      [2]bool
	cutTags  map[string]bool
	cutHosts map[string]bool
	redial   time.Duration
	delay    time.Duration
	jitter   time.Duration
	swallow  int
	fail     int
	refuse   bool
	closed   bool
	conns    map[*conn]struct{}
	stats    Stats

	wg sync.WaitGroup
}

// New returns a proxy that listens on a free loopback port and forwards connections to
// target, a host:port or the absolute path of a unix socket.
func New(target string, opts ...Option) (*Proxy, error) {
	return Listen("127.0.0.1:0", target, opts...)
}

// Listen is like New, but the proxy listens at addr.
func Listen(addr, target string, opts ...Option) (*Proxy, error) {
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	p := NewDialer()
	p.target, p.ln = target, ln
	for _, o := range opts {
		o(p)
	}
	p.wg.Go(p.accept)
	return p, nil
}

// Addr returns the host:port to which clients connect.
func (p *Proxy) Addr() string { return p.ln.Addr().String() }

// Target returns the host:port of the server behind the proxy.
func (p *Proxy) Target() string { return p.target }

// Cut stops both directions.
func (p *Proxy) Cut() { p.update(func() { p.cut = [2]bool{true, true} }) }

// CutRequests stops the data to the server. Replies still pass.
func (p *Proxy) CutRequests() { p.update(func() { p.cut[requests] = true }) }

// CutReplies stops the data from the server. Requests still pass.
func (p *Proxy) CutReplies() { p.update(func() { p.cut[replies] = true }) }

// Uncut ends Cut, CutRequests and CutReplies.
func (p *Proxy) Uncut() { p.update(func() { p.cut = [2]bool{} }) }

// CutTag stops both directions of the connections with this tag. See [WithInspect].
func (p *Proxy) CutTag(tag string) { p.update(func() { p.cutTags[tag] = true }) }

// HealTag ends CutTag for one tag.
func (p *Proxy) HealTag(tag string) { p.update(func() { delete(p.cutTags, tag) }) }

// CutHost stops both directions of the connections that come from this IP address. Only HealHost ends
// that, so other faults can come and go meanwhile.
func (p *Proxy) CutHost(ip string) { p.update(func() { p.cutHosts[ip] = true }) }

// HealHost ends CutHost for one address.
func (p *Proxy) HealHost(ip string) { p.update(func() { delete(p.cutHosts, ip) }) }

// Redial makes the proxy try for d to reach a target that does not listen. By default it resets the
// client's connection at once. Some clients try again after a refused connection, but not after a reset.
func (p *Proxy) Redial(d time.Duration) { p.update(func() { p.redial = d }) }

// Heal ends all faults except CutHost, and delivers the buffered data.
func (p *Proxy) Heal() {
	p.update(func() {
		p.cut = [2]bool{}
		p.delay, p.jitter, p.swallow, p.fail, p.refuse = 0, 0, 0, 0, false
		clear(p.cutTags)
	})
}

// Delay delays all data by d, in each direction. It does not limit the throughput. Delay(0)
// ends the delay for data that is sent afterwards. Delays below a millisecond work too, with
// the precision of [precise.SleepUntil].
func (p *Proxy) Delay(d time.Duration) { p.update(func() { p.delay = d }) }

// Jitter adds a random time of up to d to each delay. The data of a connection keeps its order.
func (p *Proxy) Jitter(d time.Duration) { p.update(func() { p.jitter = d }) }

// SwallowReplies drops the next n replies, and all later replies on their connections. The
// server has applied the request, but the client waits for the reply until it gives up. The
// proxy counts the data of one read from the server as one reply.
func (p *Proxy) SwallowReplies(n int) { p.update(func() { p.swallow = n }) }

// FailReplies drops the next n replies and resets their connections. The server has applied
// the request, but the client gets an error at once.
func (p *Proxy) FailReplies(n int) { p.update(func() { p.fail = n }) }

// Refuse resets new connections until Heal. To end open connections, use Reset.
func (p *Proxy) Refuse() { p.update(func() { p.refuse = true }) }

// Reset resets all open connections: both sides get a TCP RST. Their buffered data is lost.
func (p *Proxy) Reset() { p.resetIf(func(*conn) bool { return true }) }

// ResetHost is Reset for the connections that come from this IP address.
func (p *Proxy) ResetHost(ip string) { p.resetIf(func(c *conn) bool { return c.host == ip }) }

func (p *Proxy) resetIf(chosen func(*conn) bool) {
	p.mu.Lock()
	conns := make([]*conn, 0, len(p.conns))
	for c := range p.conns {
		if chosen(c) {
			conns = append(conns, c)
		}
	}
	p.mu.Unlock()
	for _, c := range conns {
		c.reset()
	}
}

// Faults are the faults that affect all connections of a proxy.
type Faults struct {
	RequestsCut, RepliesCut, Refusing bool
	Delay                             time.Duration
}

// Faults returns the faults that are in effect.
func (p *Proxy) Faults() Faults {
	p.mu.Lock()
	defer p.mu.Unlock()
	return Faults{RequestsCut: p.cut[requests], RepliesCut: p.cut[replies], Refusing: p.refuse, Delay: p.delay}
}

// Stats returns the counters.
func (p *Proxy) Stats() Stats {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.stats
	s.Open = len(p.conns)
	return s
}

// Close stops the listener, resets all connections and waits until the proxy's goroutines
// have ended. A second Close does nothing.
func (p *Proxy) Close() error {
	p.update(func() { p.closed = true })
	var err error
	if p.ln != nil {
		if err = p.ln.Close(); errors.Is(err, net.ErrClosed) {
			err = nil
		}
	}
	p.Reset()
	p.wg.Wait()
	return err
}

func (p *Proxy) update(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *Proxy) accept() {
	for {
		client, err := p.ln.Accept()
		if err != nil {
			return
		}
		p.serve(client, nil)
	}
}

// serve starts to forward a client's connection. If server is nil, the proxy connects to its target.
func (p *Proxy) serve(client, server net.Conn) {
	host, _, _ := net.SplitHostPort(client.RemoteAddr().String()) // a TCP address always has a port
	c := &conn{p: p, client: client, host: host, server: server, done: make(chan struct{})}
	p.mu.Lock()
	p.stats.Conns++
	ok := !p.closed && !p.refuse
	if ok {
		p.conns[c] = struct{}{}
		p.wg.Go(func() { c.run(server) })
	}
	p.mu.Unlock()
	if !ok {
		c.reset()
	}
}

// conn is a client's connection to the proxy and the proxy's connection to the server.
type conn struct {
	p      *Proxy
	client net.Conn
	host   string        // the client's IP address
	done   chan struct{} // closed by reset
	once   sync.Once

	mu     sync.Mutex
	server net.Conn // nil until the proxy has connected
	tag    string   // guarded by p.mu
	muted  bool     // drop all further replies; guarded by p.mu
}

func (c *conn) run(server net.Conn) {
	defer func() {
		c.reset()
		c.p.mu.Lock()
		delete(c.p.conns, c)
		c.p.mu.Unlock()
	}()
	if server == nil {
		var err error
		if server, err = c.dialTarget(); err != nil {
			return // the deferred reset ends the client's connection
		}
	}
	c.mu.Lock()
	c.server = server
	c.mu.Unlock()
	select {
	case <-c.done: // reset while dialling
		abort(server)
		return
	default:
	}
	var wg sync.WaitGroup
	wg.Go(func() { c.pump(requests, c.client, server) })
	wg.Go(func() { c.pump(replies, server, c.client) })
	wg.Wait()
}

func (c *conn) dialTarget() (net.Conn, error) {
	c.p.mu.Lock()
	giveUp := time.Now().Add(c.p.redial)
	c.p.mu.Unlock()
	network := "tcp"
	if strings.HasPrefix(c.p.target, "/") {
		network = "unix"
	}
	for {
		server, err := net.DialTimeout(network, c.p.target, 5*time.Second)
		if err == nil || !time.Now().Before(giveUp) {
			return server, err
		}
		select {
		case <-time.After(50 * time.Millisecond):
		case <-c.done:
			return nil, err
		}
	}
}

func (c *conn) reset() {
	c.once.Do(func() {
		close(c.done)
		abort(c.client)
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.server != nil {
			abort(c.server)
		}
	})
}

// chunk is the data of one read.
type chunk struct {
	data []byte
	due  time.Time // when the chunk may be forwarded
	err  error     // set in the last chunk: why the stream ended
}

type buffer [32 << 10]byte

// buffers are reused, since the tests open thousands of connections, and the race detector makes new memory costly.
var buffers = sync.Pool{New: func() any { return new(buffer) }}

// pump forwards data in one direction. It reads and writes in separate goroutines. So a
// delay does not reduce the throughput, and data that arrives during a cut is kept even
// if the sender closes its connection.
func (c *conn) pump(dir direction, from, to net.Conn) {
	q := newQueue()
	var wg sync.WaitGroup
	wg.Go(func() {
		first := true
		buf := buffers.Get().(*buffer)
		defer buffers.Put(buf)
		for {
			n, err := from.Read(buf[:])
			if n > 0 {
				data := bytes.Clone(buf[:n])
				if dir == requests && c.p.inspect != nil {
					var tag string
					if data, tag = c.p.inspect(first, data); tag != "" {
						// update also wakes pass, which checks the new tag.
						c.p.update(func() { c.tag = tag })
					}
				}
				first = false
				c.p.mu.Lock()
				due := time.Now().Add(c.p.delay + rand.N(c.p.jitter+1))
				c.p.mu.Unlock()
				if !q.put(chunk{data: data, due: due}, c.done) {
					return
				}
			}
			if err != nil {
				q.put(chunk{err: err}, c.done)
				return
			}
		}
	})
	defer wg.Wait()
	for {
		ch, ok := q.get(c.done)
		if !ok || !c.pass(dir, ch) {
			c.reset()
			return
		}
		if ch.err != nil {
			if dir == replies && !errors.Is(ch.err, io.EOF) {
				c.reset()
			} else if w, ok := to.(interface{ CloseWrite() error }); ok {
				// Even after a reset by the client, the server gets all data that the
				// client had sent before.
				_ = w.CloseWrite() // fails only if the other side has closed the connection
			}
			return
		}
		if c.drop(dir) {
			continue
		}
		// Count before writing: when a client has a reply, Stats must include it.
		c.p.mu.Lock()
		if dir == requests {
			c.p.stats.RequestBytes += int64(len(ch.data))
		} else {
			c.p.stats.ReplyBytes += int64(len(ch.data))
		}
		c.p.mu.Unlock()
		if _, err := to.Write(ch.data); err != nil {
			if dir == replies {
				// The client has closed its connection. Keep the connection to the
				// server open, since the client's requests may still be in the buffer.
				c.p.update(func() { c.muted = true })
				continue
			}
			c.reset()
			return
		}
	}
}

// pass waits until the chunk is due and its direction is not cut. It returns false if the
// connection is reset during the wait.
func (c *conn) pass(dir direction, ch chunk) bool {
	if d := time.Until(ch.due); d > precise.Window {
		t := time.NewTimer(d - precise.Window)
		defer t.Stop()
		select {
		case <-t.C:
		case <-c.done:
			return false
		}
	}
	precise.SleepUntil(ch.due)
	for {
		c.p.mu.Lock()
		cut := c.p.cut[dir] || c.p.cutTags[c.tag] || c.p.cutHosts[c.host]
		changed := c.p.changed
		c.p.mu.Unlock()
		if !cut {
			return true
		}
		select {
		case <-changed:
		case <-c.done:
			return false
		}
	}
}

// drop applies SwallowReplies and FailReplies. It reports whether to drop the current
// chunk.
func (c *conn) drop(dir direction) bool {
	if dir != replies {
		return false
	}
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	switch {
	case c.muted:
		return true
	case c.p.fail > 0:
		c.p.fail--
		c.p.stats.Lost++
		c.reset()
		return true
	case c.p.swallow > 0:
		c.p.swallow--
		c.p.stats.Lost++
		c.muted = true
		return true
	}
	return false
}

// queue passes chunks from a reader to a writer. It limits their bytes, not their number.
type queue struct {
	mu      sync.Mutex
	items   []chunk
	bytes   int
	changed chan struct{}
}

func newQueue() *queue { return &queue{changed: make(chan struct{})} }

func (q *queue) signal() {
	close(q.changed)
	q.changed = make(chan struct{})
}

func (q *queue) put(ch chunk, done <-chan struct{}) bool {
	for {
		q.mu.Lock()
		if q.bytes < maxBuffered || ch.err != nil {
			q.items = append(q.items, ch)
			q.bytes += len(ch.data)
			q.signal()
			q.mu.Unlock()
			return true
		}
		changed := q.changed
		q.mu.Unlock()
		select {
		case <-changed:
		case <-done:
			return false
		}
	}
}

func (q *queue) get(done <-chan struct{}) (chunk, bool) {
	for {
		q.mu.Lock()
		if len(q.items) > 0 {
			ch := q.items[0]
			q.items = q.items[1:]
			q.bytes -= len(ch.data)
			q.signal()
			q.mu.Unlock()
			return ch, true
		}
		changed := q.changed
		q.mu.Unlock()
		select {
		case <-changed:
		case <-done:
			return chunk{}, false
		}
	}
}

// abort closes a connection with a TCP reset.
func abort(c net.Conn) {
	if t, ok := c.(*net.TCPConn); ok {
		_ = t.SetLinger(0) // fails only if the connection is already closed
	}
	_ = c.Close()
}
