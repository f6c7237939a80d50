package zkbackend

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
)

// The tests have their own copy of the protocol's numbers.
const (
	opCloseSession    = -11
	opError           = -1
	opCreate          = 1
	opDelete          = 2
	opGetData         = 4
	opSetData         = 5
	opGetChildren2    = 12
	opCheck           = 13
	opMulti           = 14
	opCreate2         = 15
	opCreateContainer = 19
	opAuth            = 100
	opSetWatches      = 101

	opDial      = -100 // not an operation of the protocol
	opHandshake = -101 // likewise

	headerSize = 16 // of a reply: request ID, transaction ID, error code
	statSize   = 68

	codeSystemError = -1
	codeNoNode      = -101
	codeNodeExists  = -110
	codeThrottled   = -127
)

func withLength(b []byte) []byte { return append(int32s(int32(len(b))), b...) }

func int32s(values ...int32) (b []byte) {
	for _, v := range values {
		b = binary.BigEndian.AppendUint32(b, uint32(v))
	}
	return b
}

// A spoil changes a reply, which comes without its length. Nil breaks the connection. n
// selects a variant. No spoil makes a reply that is valid but untrue: no client could tell.
type spoil func(reply []byte, n int) []byte

func withBody(reply []byte, body ...[]byte) []byte {
	return slices.Concat(reply[:headerSize-4], int32s(0), slices.Concat(body...))
}

func withCode(reply []byte, code int32) []byte {
	return slices.Concat(reply[:headerSize-4], int32s(code))
}

// result returns one result of a transaction.
func result(op int32, body ...byte) []byte {
	return slices.Concat(int32s(op), []byte{0}, int32s(0), body)
}

var endOfResults = slices.Concat(int32s(-1), []byte{1}, int32s(-1))

var replySpoils = map[string]spoil{
	"lost":     func([]byte, int) []byte { return nil },
	"empty":    func(r []byte, _ int) []byte { return r[:0] },
	"short":    func(r []byte, n int) []byte { return r[:n%len(r)] },
	"other ID": func(r []byte, _ int) []byte { r[1]++; return r },
	"error": func(r []byte, n int) []byte {
		return withCode(r, []int32{codeSystemError, -4, -7, -110, -112, -118, 1}[n%7])
	},
	"zeros":      func(r []byte, n int) []byte { return withBody(r, make([]byte, statSize+n%2*4)) },
	"no results": func(r []byte, _ int) []byte { return withBody(r, endOfResults) },
	"other results": func(r []byte, n int) []byte {
		one := [][]byte{result(opCheck), result(opError, 0, 0, 0, 0), result(opCreate, 0, 0, 0, 1, '/')}[n%3]
		return withBody(r, one, one, one, one, endOfResults) // no transaction has as many of one kind
	},
	"only the stat": func(r []byte, _ int) []byte {
		return withBody(r, int32s(0), r[max(len(r)-statSize, 0):])
	},
}

var handshakeSpoils = map[string]spoil{
	"lost":             replySpoils["lost"],
	"short":            replySpoils["short"],
	"no timeout":       func(r []byte, _ int) []byte { clear(r[4:8]); return r },
	"negative timeout": func(r []byte, _ int) []byte { r[4] = 0xff; return r },
	"no session":       func(r []byte, _ int) []byte { clear(r[8:16]); return r },
	"no password":      func(r []byte, _ int) []byte { clear(r[20:]); return r },
}

// A fault spoils the reply to one request.
type fault struct {
	op      int32
	skip    int  // number of requests of this operation that pass first
	always  bool // it also spoils the replies to all later requests of this operation
	ignored bool // the request has no effect at the server
	spoil   spoil
	variant int
}

// A spoiler sits between a driver and a real server, which never sends such replies itself.
type spoiler struct {
	mu     sync.Mutex
	faults []*fault
	hits   atomic.Int32
}

func (s *spoiler) set(faults ...*fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = faults
}

// next returns the fault for a request, or nil.
func (s *spoiler) next(op int32) *fault {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.faults {
		if f.op == op {
			if f.skip--; f.skip == -1 || f.skip < 0 && f.always {
				s.hits.Add(1)
				return f
			}
		}
	}
	return nil
}

func (s *spoiler) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if s.next(opDial) != nil {
		return nil, errCut
	}
	c, err := new(net.Dialer).DialContext(ctx, network, addr)
	return &spoiled{Conn: c, spoiler: s, faults: make(map[uint32]*fault)}, err
}

type spoiled struct {
	net.Conn
	spoiler *spoiler
	unread  bytes.Reader
	last    bool // close the connection after unread

	mu     sync.Mutex
	faults map[uint32]*fault // by request ID; the handshake has 0 in that place
}

func (c *spoiled) Write(p []byte) (int, error) {
	xid, op := binary.BigEndian.Uint32(p[4:]), opOf(p)
	if xid == 0 {
		op = opHandshake
	}
	f, packet := c.spoiler.next(op), p
	c.mu.Lock()
	c.faults[xid] = f
	c.mu.Unlock()
	if f != nil && f.ignored {
		packet = append(int32s(15, int32(xid), opGetData, 2), "/-\x00"...) // a node that does not exist
	}
	_, err := c.Conn.Write(packet)
	return len(p), err
}

func (c *spoiled) Read(p []byte) (int, error) {
	if c.unread.Len() > 0 {
		return c.unread.Read(p)
	}
	if c.last {
		return 0, io.EOF
	}
	var size int32
	if err := binary.Read(c.Conn, binary.BigEndian, &size); err != nil {
		return 0, err
	}
	reply := make([]byte, size)
	if _, err := io.ReadFull(c.Conn, reply); err != nil {
		return 0, err
	}
	c.mu.Lock()
	f := c.faults[binary.BigEndian.Uint32(reply)]
	c.mu.Unlock()
	if f != nil {
		if reply = f.spoil(reply, f.variant); reply == nil {
			return 0, errCut
		}
		c.last = f.op == opHandshake && len(reply) < int(size) // saves the wait for the rest
	}
	c.unread.Reset(append(int32s(int32(len(reply))), reply...))
	return c.unread.Read(p)
}
