package conn

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// ZooKeeper's protocol begins with a connectRequest and a connectResponse.
type (
	connectRequest struct {
		Length     int32 // of the fields below, in bytes
		Protocol   int32
		LastZxid   int64 // always 0, since Handler.SetUp makes the server catch up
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

// A greeting is a handshake in which a server has granted the session.
type greeting struct {
	tcp      net.Conn
	addr     Address
	dialed   time.Time // when dial began
	sent     time.Time // when the connect request was sent
	response connectResponse

	// Set by reach.
	server    uint32
	overtaken bool // a later handshake may move the session to another server
}

// dial connects to a server and does the handshake. It returns errExpired if the session has ended.
func (e *Ensemble) dial(ctx context.Context, addr Address, ttl time.Duration, h handshake) (g greeting, err error) {
	timeout := e.handshakeTimeout(addr, ttl)
	try, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w within %v", ErrNoReply, timeout))
	defer cancel()
	g.addr, g.dialed = addr, time.Now()
	tcp, err := e.DialAddress(try, addr)
	if err == nil {
		stop := context.AfterFunc(try, func() { tcp.Close() })
		g.tcp, g.sent = tcp, time.Now()
		if g.response, err = h(tcp); stop() && err == nil {
			if g.response.Session == 0 {
				tcp.Close()
				return greeting{}, e.confirmDenial(ctx, addr, ttl)
			}
			return g, nil
		}
		tcp.Close()
	}
	if try.Err() != nil {
		err = context.Cause(try)
		if ctx.Err() == nil {
			e.timeouts.Add(1)
		}
	}
	err = classifyHandshake(err, addr)
	if p, ok := errors.AsType[*driver.PermanentError](err); ok && e.hasConnected.Load() {
		err = p.Err // a certificate is being replaced, or will be
	}
	return greeting{}, err
}

// confirmDenial returns errExpired if the server that has denied a session passes a probe. A former leader
// denies the sessions of its successor, but has no quorum for that.
func (e *Ensemble) confirmDenial(ctx context.Context, addr Address, ttl time.Duration) error {
	if err := e.probe(ctx, addr, ttl); err != nil {
		return fmt.Errorf("%w (the server says that the session has expired, but it may be a former leader)", err)
	}
	return errExpired
}

// probe opens, uses and ends a new session.
func (e *Ensemble) probe(ctx context.Context, addr Address, ttl time.Duration) error {
	g, err := e.dial(ctx, addr, ttl, (&Session{ensemble: e, ttl: ttl}).greetAndEnd)
	if err == nil {
		g.tcp.Close()
	}
	return err
}

// greet is the handshake that opens the session, or resumes it if it is already open.
func (s *Session) greet(tcp net.Conn) (connectResponse, error) {
	req := s.connectRequest()
	if err := sendRequest(tcp, req); err != nil {
		return connectResponse{}, err
	}
	return readResponse(tcp, req)
}

func (s *Session) connectRequest() connectRequest {
	return connectRequest{Length: 44, Timeout: int32(s.ttl.Milliseconds()), Session: s.id, PasswdSize: 16, Passwd: s.passwd}
}

func sendRequest(tcp net.Conn, req connectRequest) error {
	err := binary.Write(tcp, binary.BigEndian, req)
	if hungUp(err) {
		return errHungUp
	}
	return err
}

// readResponse reads and checks the response to req.
func readResponse(tcp net.Conn, req connectRequest) (r connectResponse, err error) {
	err = binary.Read(tcp, binary.BigEndian, &r)
	const size = 36 // of the response; newer servers may append fields
	switch {
	case hungUp(err):
		err = errHungUp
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

// greetAndEnd is like greet, but then ends the session. It succeeds if the server
// confirms that the session is gone.
//
// The connect request extends the session even if its response is lost. So the request to end
// the session follows without one. It waits a little for the response, since a server that
// refuses the session with a request unread may reset the connection and so destroy its answer.
func (s *Session) greetAndEnd(tcp net.Conn) (connectResponse, error) {
	req := s.connectRequest()
	if err := sendRequest(tcp, req); err != nil {
		return connectResponse{}, err
	}
	end := sync.OnceFunc(func() { // if a write fails, no confirmation arrives
		for _, a := range s.ensemble.Auth { // the server may demand them for any request
			_, _ = tcp.Write(authPacket(a))
		}
		if s.id == 0 { // a new session may be local, and then only a transaction needs a quorum
			_, _ = tcp.Write(emptyTransactionPacket())
		}
		_, _ = tcp.Write(endPacket())
	})
	defer time.AfterFunc(s.ensemble.headStart(s.ttl)/2, end).Stop()
	r, err := readResponse(tcp, req)
	if err != nil || r.Session == 0 {
		return r, err
	}
	end()
	for {
		var reply struct {
			Length, Xid int32
			Zxid        int64
			Code        int32
		}
		switch err := binary.Read(tcp, binary.BigEndian, &reply); {
		case err != nil:
			return r, err
		case reply.Xid == emptyXid && reply.Code == 0 && reply.Length == 16+int32(len(endOfList)):
			_, _ = io.CopyN(io.Discard, tcp, int64(len(endOfList))) // if this fails, so does the next read
		case reply.Length != 16 || reply.Xid != authXid && reply.Xid != endXid:
			return r, errInvalidReply
		case reply.Code != 0:
			return r, fmt.Errorf("server replied with error code %d", reply.Code)
		case reply.Xid == endXid:
			return r, nil
		}
	}
}

func endPacket() []byte { return withLength(int32s(endXid, opCloseSession)) }

// endOfList ends the operations of a transaction, and its results.
var endOfList = slices.Concat(int32s(-1), []byte{1}, int32s(-1))

func emptyTransactionPacket() []byte {
	return withLength(append(int32s(emptyXid, opMulti), endOfList...))
}

func authPacket(a Auth) []byte {
	const kind = 0 // servers ignore it
	return withLength(slices.Concat(int32s(authXid, opAuth, kind), withLength([]byte(a.Scheme)), withLength(a.Credentials)))
}

func withLength(b []byte) []byte { return append(int32s(int32(len(b))), b...) }

func int32s(values ...int32) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, values) // cannot fail, since their size is fixed
	return b
}
