package conn

import (
	"bytes"
	"encoding/binary"
	"io"
	"math"
	"net"
	"slices"
	"sync"
	"sync/atomic"
)

// IDs of packets that do not belong to a call of the zk.Conn, whose IDs start at 1.
const (
	notificationXid = -1
	pingXid         = -2
	authXid         = -4            // greetAndEnd's credentials
	watchesXid      = -8            // Conn.WatchAll
	emptyXid        = endXid - 1    // greetAndEnd's empty transaction
	endXid          = math.MaxInt32 // the request to end the session
)

// A checkedConn is the network connection that the zk.Conn uses.
type checkedConn struct {
	net.Conn
	r       io.Reader    // data from the server
	packet  bytes.Buffer // checked, and not yet read by the zk.Conn; at first the handshake's response
	greeted bool         // the zk.Conn has sent its connect request
	ending  atomic.Bool  // endSession has been called: drop all packets of the zk.Conn
	ended   atomic.Bool  // the server has confirmed the end of the session
	invalid atomic.Bool  // the server has sent an invalid reply

	unconfirmed atomic.Int32 // requests of Conn.WatchAll without a reply
	progress    func()       // called when such a reply, or a part of a long one, has arrived

	mu       sync.Mutex
	pending  []requestHeader // unanswered requests, oldest first
	watching map[read]int    // running calls of Conn.watch
}

type requestHeader struct{ xid, op int32 }

// A read is a request for the data or the children of a node.
type read struct {
	op   int32
	path string
}

// Read passes on only valid packets. An invalid one ends the connection, so it has the
// effect of a lost reply.
func (c *checkedConn) Read(p []byte) (int, error) {
	if c.packet.Len() == 0 {
		if err := c.receive(); err != nil {
			c.packet.Reset()
			return 0, err
		}
	}
	return c.packet.Read(p)
}

// receive reads the next packet. Its length may be wrong, so the buffer grows only as data
// arrives.
func (c *checkedConn) receive() error {
	if _, err := io.CopyN(&c.packet, c.r, 4); err != nil {
		return err
	}
	const part = 4096 // more than the reply to a ping, which is no progress
	for left := int64(binary.BigEndian.Uint32(c.packet.Bytes())); left > 0; left -= part {
		if _, err := io.CopyN(&c.packet, c.r, min(left, part)); err != nil {
			return err
		}
		if left > part {
			c.progress()
		}
	}
	if c.invalid.Load() || !c.accept(&reply{rest: c.packet.Bytes()[4:]}) {
		c.invalid.Store(true)
		return errInvalidReply
	}
	return nil
}

// accept reports whether the server may send r now, and notes which request it answers.
func (c *checkedConn) accept(r *reply) bool {
	xid, _, code := r.int32(), r.int64(), r.int32()
	switch {
	case xid == notificationXid:
		return code == 0 && r.answers(opNotification)
	case xid == pingXid:
		return r.complete()
	case xid == watchesXid:
		c.progress()
		return code == 0 && r.complete() && c.unconfirmed.Add(-1) >= 0
	case xid == endXid && c.ending.Load():
		c.ended.Store(code == 0 && r.complete())
		return c.ended.Load()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch i := slices.IndexFunc(c.pending, func(h requestHeader) bool { return h.xid == xid }); {
	case i >= 0 && code != 0: // with enableEagerACLCheck, a refusal can overtake earlier replies
		c.pending = slices.Delete(c.pending, i, i+1)
		return r.complete()
	case i == 0:
		op := c.pending[0].op
		c.pending = c.pending[1:]
		return r.answers(op)
	}
	return false
}

// Write sends a packet. It drops the zk.Conn's connect request, since the handshake is
// over.
//
// If a request is in c.watching, Write adds a watch to it. The zk.Conn's own watches have
// two flaws. It keeps a channel for each until the watch fires, even if nobody waits for it
// any more. And they have a data race: a new zk.Conn goes through its watches and reads
// lastZxid while the first replies arrive.
//
// If sending fails, Write closes the connection and reports success. Then only the
// zk.Conn's reader learns that the connection has ended. If its writer learned it too, a
// request could get more replies than its channel can hold, and the zk.Conn would hang
// forever.
func (c *checkedConn) Write(p []byte) (int, error) {
	packet := p
	h := requestHeader{xid: int32(binary.BigEndian.Uint32(p[4:])), op: int32(binary.BigEndian.Uint32(p[8:]))}
	switch {
	case !c.greeted:
		c.greeted = true
		return len(p), nil
	case c.ending.Load():
		return len(p), nil
	case h.op != opPing:
		c.mu.Lock()
		c.pending = append(c.pending, h)
		if last := len(p) - 1; (h.op == opGetChildren2 || h.op == opGetData) && c.watching[read{h.op, string(p[16:last])}] > 0 {
			packet = slices.Clone(p)
			packet[last] = 1 // the field after the path: watch
		}
		c.mu.Unlock()
	}
	if _, err := c.Conn.Write(packet); err != nil {
		c.Close()
	}
	return len(p), nil
}

// addWatching adds n to the number of calls that are setting a watch with r.
func (c *checkedConn) addWatching(r read, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watching[r] += n; c.watching[r] == 0 {
		delete(c.watching, r)
	}
}
