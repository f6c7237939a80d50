//go:build deployments

package deployments

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock/zkbackend"
)

// zooKeeperSessions ends the sessions of Clients. ZooKeeper allows that only with the password of
// the session, so this type reads along when the server sends it.
type zooKeeperSessions struct {
	mu   sync.Mutex
	byID map[int64]sessionFields
}

// A server begins each connection with a connectResponse.
type (
	connectResponse struct {
		Length, Protocol int32
		Session          sessionFields
	}
	sessionFields struct {
		TimeoutMillis int32
		ID            int64
		PasswordSize  int32
		Password      [16]byte
	}
)

// watch returns a connection that records the password of its session.
func (s *zooKeeperSessions) watch(conn net.Conn) net.Conn {
	return &watchedConn{Conn: conn, sessions: s}
}

type watchedConn struct {
	net.Conn
	sessions *zooKeeperSessions // nil once the password is known
	head     []byte
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.sessions != nil {
		c.head = append(c.head, p[:n]...)
		var r connectResponse
		if _, incomplete := binary.Decode(c.head, binary.BigEndian, &r); incomplete == nil {
			c.sessions.add(r.Session)
			c.sessions = nil
		}
	}
	return n, err
}

func (s *zooKeeperSessions) add(f sessionFields) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = make(map[int64]sessionFields)
	}
	s.byID[f.ID] = f
}

// end moves a session to conn, which is new, and then asks the server to close it. The caller must
// check whether that has worked.
func (s *zooKeeperSessions) end(t testing.TB, conn net.Conn, id int64, auth []zkbackend.Auth) {
	t.Helper()
	s.mu.Lock()
	session, ok := s.byID[id]
	s.mu.Unlock()
	if !ok {
		t.Fatalf("no Client has session %x", uint64(id))
	}
	const authXid, opAuth, opClose = -4, 100, -11
	connect, err := binary.Append(ints(0, 0, 0), binary.BigEndian, session) // after the protocol version and a zxid
	must(t, err)
	var requests []byte
	for _, a := range auth {
		requests = append(requests, sized(ints(authXid, opAuth, 0), sized([]byte(a.Scheme)), sized(a.Credentials))...)
	}
	requests = append(requests, sized(ints(1, opClose))...)

	must(t, conn.SetDeadline(time.Now().Add(patience)))
	// The server hangs up when the session is closed, and when it has moved again.
	_, _ = conn.Write(sized(connect))
	if binary.Read(conn, binary.BigEndian, new(connectResponse)) == nil {
		_, _ = conn.Write(requests)
		_, _ = io.Copy(io.Discard, conn)
	}
}

func ints(values ...int32) (data []byte) {
	for _, v := range values {
		data = binary.BigEndian.AppendUint32(data, uint32(v))
	}
	return data
}

// sized joins parts and puts their length in front, as ZooKeeper encodes messages and strings.
func sized(parts ...[]byte) []byte {
	data := slices.Concat(parts...)
	return append(ints(int32(len(data))), data...)
}
