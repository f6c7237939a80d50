package zkbackend

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/batch"
)

// This file opens connections. A zk.Conn could do this itself, but has three flaws. It
// does not reveal which timeout the server has granted. When it reconnects, it silently
// replaces an expired session, and it sends requests that were queued before. So this
// file does the handshake. Each connection gets a new zk.Conn, which only sends requests
// and reads replies. Type wire sits between the zk.Conn and the network.
//
// Without zk.Conn, this file would be simpler. But package zk does not export its functions
// that encode and decode requests, so this package would need its own.

// ZooKeeper's protocol begins with a connectRequest and a connectResponse.
type (
	connectRequest struct {
		Length     int32 // of the fields below, in bytes
		Protocol   int32
		LastZxid   int64 // always 0, since session.setUp makes the server catch up
		Timeout    int32 // in milliseconds
		Session    int64 // 0 opens a new session
		PasswdSize int32
		Passwd     [16]byte
	}
	connectResponse struct {
		Length     int32
		Protocol   int32
		Timeout    int32
		Session    int64 // 0 if the session has expired
		PasswdSize int32
		Passwd     [16]byte
	}
)

// answers reports whether r grants the session that req asks for, or says that it has expired.
func (r connectResponse) answers(req connectRequest) bool {
	if r.Session == 0 {
		return req.Session != 0 && r.Timeout == 0
	}
	return r.Timeout > 0 && r.Passwd != [16]byte{} && (req.Session == 0 || r.Session == req.Session)
}

// A handshake sends the connect request on a new network connection, and reads the response.
type handshake func(net.Conn) (connectResponse, error)

// A greeting is a handshake that a server has answered.
type greeting struct {
	tcp      net.Conn
	addr     address
	dialed   time.Time // when dial began
	sent     time.Time // when the connect request was sent
	response connectResponse

	// Set by reach.
	server    uint32
	overtaken bool // a later handshake may move the session to another server
}

// dial connects to a server and does the handshake.
func (s *session) dial(ctx context.Context, addr address, h handshake) (g greeting, err error) {
	b := s.backend
	timeout := b.handshakeTimeout(s.ttl)
	try, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w within %v", errNoReply, timeout))
	defer cancel()
	g.addr, g.dialed = addr, time.Now()
	tcp, err := b.open(try, addr)
	if err == nil {
		stop := context.AfterFunc(try, func() { tcp.Close() })
		g.tcp, g.sent = tcp, time.Now()
		if g.response, err = h(tcp); stop() && err == nil {
			return g, nil
		}
		tcp.Close()
	}
	if try.Err() != nil {
		err = context.Cause(try)
		if ctx.Err() == nil {
			b.timeouts.Add(1)
		}
	}
	err = classifyHandshake(err, addr)
	if p, ok := errors.AsType[*driver.PermanentError](err); ok && b.hasConnected.Load() {
		err = p.Err // a certificate is being replaced, or will be
	}
	return greeting{}, err
}

// newConnection makes a connection of g. If that fails, it closes g's network connection.
func (s *session) newConnection(g greeting) (*connection, error) {
	c := &connection{session: s, server: g.server, addr: g.addr, sent: g.sent, down: make(chan struct{})}
	tcp, r := g.tcp, g.response
	if r.Session == 0 {
		tcp.Close()
		return nil, errExpired
	}
	ttl := time.Duration(r.Timeout) * time.Millisecond
	if s.id == 0 {
		s.id, s.passwd, s.ttl = r.Session, r.Passwd, ttl
	}
	if ttl < s.ttl {
		// This server has a lower maxSessionTimeout. The leader now uses the shorter timeout, but the
		// holders' deadlines rely on the longer one. So the session is lost. Ending it here would free its
		// locks too early: distlock calls End when the holders have stopped.
		tcp.Close()
		return nil, fmt.Errorf("%w: zookeeper: %s: %w from %v to %v; all servers need the same maxSessionTimeout",
			driver.ErrNotHeld, c.addr, errTimeoutReduced, s.ttl, ttl)
	}
	c.proof = newProof(c.sent, s.ttl)
	if err := c.start(tcp, r); err != nil {
		tcp.Close()
		return nil, fmt.Errorf("zookeeper: %s: %w", c.addr, err)
	}
	return c, nil
}

// open returns a network connection to a server.
func (b *backend) open(ctx context.Context, addr address) (net.Conn, error) {
	tcp, err := b.opts.Dial(ctx, "tcp", addr.hostPort)
	if err != nil || b.opts.TLS == nil {
		return tcp, err
	}
	config := b.opts.TLS.Clone()
	config.ServerName = cmp.Or(config.ServerName, addr.host)
	secure := tls.Client(tcp, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		tcp.Close()
		if errors.Is(err, io.EOF) {
			err = errors.New("server closed the connection during the TLS handshake; this may not be its secureClientPort")
		}
		return nil, err
	}
	return secure, nil
}

// greet is the handshake that opens the session, or resumes it if it is already open.
func (s *session) greet(tcp net.Conn) (connectResponse, error) {
	req := s.connectRequest()
	if err := binary.Write(tcp, binary.BigEndian, req); err != nil {
		return connectResponse{}, err
	}
	return readResponse(tcp, req)
}

func (s *session) connectRequest() connectRequest {
	return connectRequest{Length: 44, Timeout: int32(s.ttl.Milliseconds()), Session: s.id, PasswdSize: 16, Passwd: s.passwd}
}

// readResponse reads and checks the response to req.
func readResponse(tcp net.Conn, req connectRequest) (r connectResponse, err error) {
	err = binary.Read(tcp, binary.BigEndian, &r)
	const size = 36 // of the response; newer servers may append fields
	switch {
	case errors.Is(err, io.EOF):
		err = errors.New("server closed the connection; it may not be ready to serve requests, have reached maxClientCnxns, or expect TLS")
	case err == nil && (r.Length < size || r.Length > 256 || r.PasswdSize != 16):
		err = errors.New("not a ZooKeeper server")
	case err == nil && !r.answers(req):
		err = errInvalidReply
	case err == nil:
		_, err = io.CopyN(io.Discard, tcp, int64(r.Length-size))
		r.Length = size
	}
	return r, err
}

// start creates the zk.Conn that uses tcp from now on. r is the response to the handshake.
func (c *connection) start(tcp net.Conn, r connectResponse) (err error) {
	b := c.session.backend
	c.timeout = time.AfterFunc(math.MaxInt64, func() {
		b.timeouts.Add(1)
		c.kill()
	})
	c.timeout.Stop() // count starts it with the first request
	c.wire = &wire{Conn: tcp, r: bufio.NewReader(tcp), locks: []byte(b.layout.locks() + "/"), progress: func() { c.count(0) }}
	if err := binary.Write(&c.wire.packet, binary.BigEndian, r); err != nil {
		return err
	}
	c.shared = batch.New(maxSharedInFlight, maxShared, c.sendShared)
	var events <-chan zk.Event
	c.zk, events, err = zk.Connect([]string{"127.0.0.1:1"}, c.session.ttl, // the address is not used
		zk.WithDialer(func(string, string, time.Duration) (net.Conn, error) { return c.wire, nil }),
		zk.WithLogger(noLog{}), zk.WithLogInfo(false), zk.WithEventCallback(c.event))
	if err != nil {
		return err
	}
	b.running.Go(func() {
		<-c.down
		c.shared.Close()
		c.zk.Close()
		for range events { // the zk.Conn closes events when it has ended
		}
	})
	return nil
}

// event handles an event of the zk.Conn. The zk.Conn delivers events and replies in the
// order in which they arrive.
func (c *connection) event(ev zk.Event) {
	switch {
	case ev.Type == zk.EventNodeDeleted:
		c.session.nodeDeleted(ev.Path)
	case ev.Type != zk.EventSession || ev.State != zk.StateDisconnected:
	case !c.isDown():
		close(c.down)
	default:
		// This second event means that zk.Conn.Close has told the zk.Conn to stop. Close is
		// about to queue a last request. When event returns, the zk.Conn rejects all queued
		// requests. If Close queued its request later, it would wait a second for a reply.
		time.Sleep(time.Millisecond)
	}
}

type noLog struct{}

func (noLog) Printf(string, ...any) {}
