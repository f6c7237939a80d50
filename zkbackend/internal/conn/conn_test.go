package conn

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"math"
	"net"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-zookeeper/zk"
)

// The tests of package zkbackend use this package with real servers. These tests need fakes.

const headerSize = 16 // of a reply: request ID, transaction ID, code

const codeOK, codeNoNode, codeNoAuth = 0, -101, -102

// readPacket returns the next packet without its length.
func readPacket(r io.Reader) ([]byte, error) {
	var length uint32
	if err := binary.Read(r, binary.BigEndian, &length); err != nil {
		return nil, err
	}
	return io.ReadAll(io.LimitReader(r, int64(length)))
}

type noHandler struct{}

func (noHandler) SetUp(*Conn) error  { return nil }
func (noHandler) NodeDeleted(string) {}
func (noHandler) NodeChanged(string) {}
func (noHandler) Lost(error)         {}

// fakeServer returns a connection to a server that grants the session, and then runs serve.
func fakeServer(serve func(net.Conn)) net.Conn { return answering(granted, serve) }

// answering is like fakeServer with any response to the handshake.
func answering(response []byte, serve func(net.Conn)) net.Conn {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		readPacket(server)
		server.Write(response)
		serve(server)
	}()
	return client
}

func openFake(t *testing.T, dial func(context.Context, string, string) (net.Conn, error), servers ...string) *Session {
	t.Helper()
	e := NewEnsemble(Config{Servers: servers, Dial: dial})
	t.Cleanup(e.Close)
	s := e.NewSession(time.Minute, noHandler{})
	if err := s.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	return s
}

// fakeConn returns a Conn whose server writes the result of answer after each request.
func fakeConn(t *testing.T, answer func(xid int32, request []byte) []byte) *Conn {
	t.Helper()
	return openFake(t, func(context.Context, string, string) (net.Conn, error) {
		return fakeServer(func(c net.Conn) {
			for p, err := readPacket(c); err == nil; p, err = readPacket(c) {
				xid := int32(binary.BigEndian.Uint32(p))
				if slices.Equal(withLength(p), endPacket()) {
					return
				}
				c.Write(answer(xid, p))
			}
		}), nil
	}, "a:1").conn
}

// frame returns a packet of the server.
func frame(xid, code int32, body ...[]byte) []byte {
	return withLength(append(int32s(xid, 0, 0, code), slices.Concat(body...)...))
}

// dirDeleted is the notification that /dir has been deleted.
var dirDeleted = frame(notificationXid, codeOK, int32s(int32(zk.EventNodeDeleted), 3), withLength([]byte("/dir")))

func TestIdleConnectionLastsWhilePingsAreAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var silent atomic.Bool
		c := fakeConn(t, func(xid int32, _ []byte) []byte {
			if silent.Load() {
				return nil
			}
			return frame(xid, codeOK)
		})
		if time.Sleep(3 * c.ttl); c.Err() != nil {
			t.Fatal(c.Err())
		}
		silent.Store(true)
		time.Sleep(c.ttl * 3 / 4)
		if c.Err() == nil || !errors.Is(c.Apply(Delete("/a")), ErrDisconnected) {
			t.Error("the connection has outlasted two pings without a reply")
		}
	})
}

// A holder lists its directory on each new connection. If a long reply on a slow link ended them all, the session
// would expire. In real time, a stall of the test's process would end the connection too.
func TestLongReplyKeepsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 150_000
		stat, _ := binary.Append(nil, binary.BigEndian, zk.Stat{Czxid: 1, Mzxid: 1, DataLength: size})
		c := openFake(t, func(context.Context, string, string) (net.Conn, error) {
			return fakeServer(func(c net.Conn) {
				request, _ := readPacket(c)
				reply := frame(int32(binary.BigEndian.Uint32(request)), codeOK, withLength(make([]byte, size)), stat)
				for part := range slices.Chunk(reply, 1000) {
					if _, err := c.Write(part); err != nil {
						return
					}
					time.Sleep(20 * time.Millisecond)
				}
				readPacket(c) // the end of the session
			}), nil
		}, "a:1").conn
		start, timeout := time.Now(), c.session.ensemble.requestTimeout(c.ttl)
		if data, _, err := c.Get("/long"); err != nil || len(data) != size || time.Since(start) <= timeout {
			t.Errorf("got %d of %d bytes in %v, with a timeout of %v: %v", len(data), size, time.Since(start), timeout, err)
		}
	})
}

// Negative IDs are reserved. The test sets the zk.Conn's private counter, to save 2³¹ requests.
func TestRequestIDsAreNeverNegative(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fakeConn(t, func(xid int32, _ []byte) []byte { return frame(max(xid, 0), codeOK) })
		*(*uint32)(reflect.ValueOf(c.zk).Elem().FieldByName("xid").Addr().UnsafePointer()) = math.MaxInt32 - 1
		if err := errors.Join(c.Apply(Delete("/a")), c.Apply(Delete("/a"))); err != nil {
			t.Error(err)
		}
	})
}

// A slowHandler takes a while to note a deletion.
type slowHandler struct {
	noHandler
	deleted atomic.Bool
}

func (h *slowHandler) NodeDeleted(path string) {
	time.Sleep(time.Millisecond)
	h.deleted.Store(path == "/dir")
}

// Otherwise a heartbeat could succeed although the deletion of a node has not been handled.
func TestNotificationPrecedesLaterReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := fakeConn(t, func(xid int32, _ []byte) []byte { return slices.Concat(dirDeleted, frame(xid, codeOK)) })
		h := new(slowHandler)
		c.session.handler = h
		if err := c.Apply(Delete("/a")); err != nil || !h.deleted.Load() {
			t.Errorf("the reply has overtaken the notification (error: %v)", err)
		}
	})
}

// The zk.Conn must report the end, fail all requests, and stop without waiting for a reply.
func TestBrokenConnectionEndsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := fakeConn(t, func(int32, []byte) []byte { return nil }), time.Now()
		time.AfterFunc(time.Millisecond, c.Close)
		for _, request := range []string{"an unanswered request", "a later request"} {
			if err := c.Apply(Delete("/a")); !errors.Is(err, ErrDisconnected) || c.Err() == nil {
				t.Errorf("%s: %v", request, err)
			}
		}
		c.session.ensemble.Close()
		if took := time.Since(began); took > 10*time.Millisecond {
			t.Errorf("stopping took %v", took)
		}
	})
}

func TestFailedTransactionNamesItsOp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := func(code int32) []byte { return slices.Concat(int32s(opError), []byte{0}, int32s(code, code)) }
		c := fakeConn(t, func(xid int32, _ []byte) []byte {
			return frame(xid, codeOK, failure(codeOK), failure(codeNoNode), int32s(-1), []byte{1}, int32s(-1))
		})
		_, err := c.Transact("/", Exists("/a"), Delete("/b"))
		if failed, ok := errors.AsType[*OpError](err); !ok || failed.Index != 1 || !errors.Is(err, zk.ErrNoNode) {
			t.Errorf("with a result for each operation: %v", err)
		}
		if _, err := c.Transact("/", Delete("/b")); !errors.Is(err, errInvalidReply) {
			t.Errorf("with too many results: %v", err)
		}
	})
}
