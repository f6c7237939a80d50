package zkbackend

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
	endXid          = math.MaxInt32 // the request to end the session
)

// A wire is the network connection that the zk.Conn uses.
type wire struct {
	net.Conn
	r       io.Reader    // data from the server
	packet  bytes.Buffer // checked, and not yet read by the zk.Conn; at first the handshake's response
	greeted bool         // the zk.Conn has sent its connect request
	locks   []byte       // the path of the directory of all locks, with a slash at the end
	ending  atomic.Bool  // endSession has been called: drop all packets of the zk.Conn
	ended   atomic.Bool  // the server has confirmed the end of the session
	invalid atomic.Bool  // the server has sent an invalid reply

	progress func() // called when a part of a long reply has arrived

	mu      sync.Mutex
	pending []requestHeader // unanswered requests, oldest first
}

type requestHeader struct{ xid, op int32 }

// Read passes on only valid packets. An invalid one ends the connection, so it has the
// effect of a lost reply.
func (w *wire) Read(p []byte) (int, error) {
	if w.packet.Len() == 0 {
		if err := w.receive(); err != nil {
			w.packet.Reset()
			return 0, err
		}
	}
	return w.packet.Read(p)
}

// receive reads the next packet. Its length may be wrong, so the buffer grows only as data
// arrives.
func (w *wire) receive() error {
	if _, err := io.CopyN(&w.packet, w.r, 4); err != nil {
		return err
	}
	const part = 4096 // more than the reply to a ping, which is no progress
	for left := int64(binary.BigEndian.Uint32(w.packet.Bytes())); left > 0; left -= part {
		if _, err := io.CopyN(&w.packet, w.r, min(left, part)); err != nil {
			return err
		}
		if left > part {
			w.progress()
		}
	}
	if w.invalid.Load() || !w.accept(&reply{rest: w.packet.Bytes()[4:]}) {
		w.invalid.Store(true)
		return errInvalidReply
	}
	return nil
}

// accept reports whether the server may send r now, and notes which request it answers.
func (w *wire) accept(r *reply) bool {
	xid, _, code := r.int32(), r.int64(), r.int32()
	switch {
	case xid == notificationXid:
		return code == 0 && r.answers(opNotification)
	case xid == pingXid:
		return r.complete()
	case xid == endXid && w.ending.Load():
		w.ended.Store(code == 0 && r.complete())
		return w.ended.Load()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	switch i := slices.IndexFunc(w.pending, func(h requestHeader) bool { return h.xid == xid }); {
	case i >= 0 && code != 0: // with enableEagerACLCheck, a refusal can overtake earlier replies
		w.pending = slices.Delete(w.pending, i, i+1)
		return r.complete()
	case i == 0:
		op := w.pending[0].op
		w.pending = w.pending[1:]
		return r.answers(op)
	}
	return false
}

// Write sends a packet. It drops the zk.Conn's connect request, since the handshake is
// over.
//
// If a request asks for the children of a contender's node, Write adds a watch to it.
// Such a node has no children, so the watch fires only when the node is deleted.
// zk.Conn.ChildrenW would add the watch as well, but has two flaws. It keeps a channel
// for each watch until the watch fires, even if the waiter has given up. And it has a
// data race: a new zk.Conn goes through its watches and reads lastZxid while the first
// replies arrive.
//
// If sending fails, Write closes the connection and reports success. Then only the
// zk.Conn's reader learns that the connection has ended. If its writer learned it too, a
// request could get more replies than its channel can hold, and the zk.Conn would hang
// forever.
func (w *wire) Write(p []byte) (int, error) {
	packet := p
	h := requestHeader{xid: int32(binary.BigEndian.Uint32(p[4:])), op: int32(binary.BigEndian.Uint32(p[8:]))}
	switch {
	case !w.greeted:
		w.greeted = true
		return len(p), nil
	case w.ending.Load():
		return len(p), nil
	case h.op == opGetChildren2:
		if rest, ok := bytes.CutPrefix(p[16:], w.locks); ok && bytes.IndexByte(rest, '/') >= 0 {
			packet = slices.Clone(p)
			packet[len(p)-1] = 1 // the last field: watch
		}
	}
	if h.op != opPing {
		w.mu.Lock()
		w.pending = append(w.pending, h)
		w.mu.Unlock()
	}
	if _, err := w.Conn.Write(packet); err != nil {
		w.Close()
	}
	return len(p), nil
}
