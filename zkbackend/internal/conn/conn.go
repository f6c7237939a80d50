package conn

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/internal/batch"
)

// A Conn connects a session to one server. Its methods send requests, and return when the reply has arrived
// or the connection has ended. They cannot be canceled, so a caller's next request never overtakes its last.
type Conn struct {
	greeting
	Batcher *batch.Batcher[Change, *outcome] // gathers the calls of Batch

	session *Session
	zk      *zk.Conn // used only for this connection
	checked *checkedConn
	ttl     time.Duration // the session timeout
	proof   proof         // guarded by session.mu
	down    chan struct{} // closed when the connection has ended
	paused  chan struct{} // receives a value when the zk.Conn then waits to connect again

	mu         sync.Mutex
	unanswered int         // number of requests without a reply
	timeout    *time.Timer // closes the connection; runs while unanswered > 0
}

// newConn hands g's network connection to a new zk.Conn, or closes it if that fails.
func newConn(s *Session, g greeting) (*Conn, error) {
	c := &Conn{greeting: g, session: s, ttl: s.ttl, proof: newProof(g.sent, s.ttl), down: make(chan struct{}), paused: make(chan struct{}, 1)}
	c.timeout = time.AfterFunc(math.MaxInt64, func() {
		s.ensemble.timeouts.Add(1)
		c.Close()
	})
	c.timeout.Stop() // count starts it with the first request
	c.checked = &checkedConn{Conn: g.tcp, r: bufio.NewReader(g.tcp), progress: func() { c.count(0) }, watching: make(map[read]int)}
	_ = binary.Write(&c.checked.packet, binary.BigEndian, g.response) // cannot fail, since its size is fixed

	client, events, err := zk.Connect([]string{"127.0.0.1:1"}, s.ttl, // the address is not used
		zk.WithDialer(func(string, string, time.Duration) (net.Conn, error) { return c.checked, nil }),
		zk.WithLogger(noLog{}), zk.WithLogInfo(false), zk.WithEventCallback(c.event))
	if err != nil {
		c.Close()
		return nil, c.explain(err)
	}
	c.zk, c.Batcher = client, batch.New(maxBatchesInFlight, maxBatch, c.sendBatch)
	s.ensemble.Go(func() {
		<-c.down
		c.Batcher.Close()
		<-c.paused // if the zk.Conn stopped before that, Close would wait a second for a reply
		c.zk.Close()
		for range events { // the zk.Conn closes events when it has ended
		}
	})
	return c, nil
}

// event handles an event of the zk.Conn. The zk.Conn delivers events and replies in the
// order in which they arrive.
func (c *Conn) event(ev zk.Event) {
	switch {
	case ev.Type == zk.EventNodeDeleted:
		c.session.handler.NodeDeleted(ev.Path)
	case ev.Type == zk.EventNodeDataChanged, ev.Type == zk.EventNodeChildrenChanged:
		c.session.handler.NodeChanged(ev.Path)
	case ev.Type == zk.EventSession && ev.State == zk.StateConnecting && c.Err() != nil:
		select {
		case c.paused <- struct{}{}:
		default:
		}
	case ev.Type != zk.EventSession || ev.State != zk.StateDisconnected:
	case c.Err() == nil:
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

// Close closes the connection. Unanswered requests fail, and the session reconnects.
func (c *Conn) Close() { c.tcp.Close() }

// Err returns nil until the connection has ended, and then an error that matches ErrDisconnected.
func (c *Conn) Err() error {
	select {
	case <-c.down:
		return c.explain(ErrDisconnected)
	default:
		return nil
	}
}

// begin must be called before each request, and finish after it.
func (c *Conn) begin() { c.count(1) }

// finish adds an explanation to the error of a request for path. If the server has not
// replied, finish closes the connection, and the error matches ErrDisconnected.
func (c *Conn) finish(path string, err error) error {
	c.count(-1)
	if err = classify(err, path); errors.Is(err, ErrDisconnected) {
		c.Close()
		return c.explain(err)
	}
	return err
}

// explain adds the server to the error of a lost connection, and the reason if it is known.
func (c *Conn) explain(err error) error {
	if c.checked.invalid.Load() {
		err = fmt.Errorf("%w: %w", ErrDisconnected, errInvalidReply)
	}
	return fmt.Errorf("zookeeper: %s: %w", c.addr, err)
}

// count updates the number of unanswered requests. Each reply restarts the timeout, so
// that a busy server, which replies slowly to many requests, does not lose the
// connection. So does each part of a long reply, for which n is 0.
func (c *Conn) count(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unanswered += n
	switch {
	case c.unanswered == 0:
		c.timeout.Stop()
	case c.unanswered == 1 || n <= 0:
		c.timeout.Reset(c.session.ensemble.requestTimeout(c.ttl))
	}
}

// endSession asks the server to end the session. It reports whether the server has
// confirmed this within a second, which zk.Conn.Close would not report. No other request
// can be sent after endSession.
func (c *Conn) endSession() bool {
	c.checked.ending.Store(true)
	defer time.AfterFunc(time.Second, c.Close).Stop()
	_, _ = c.tcp.Write(endPacket())
	<-c.down // the server closes the connection
	return c.checked.ended.Load()
}
