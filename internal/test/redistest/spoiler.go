package redistest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"
)

// A fault says what happens to the requests of one client. The zero fault does nothing.
type fault struct {
	Kind   faultKind
	Junk   any   // the reply for forged and replaced; an error is an error reply
	Spared uint8 // for replaced: reply i of a pipeline stays intact if bit i%8 is set
}

type faultKind string

const (
	refused      faultKind = "a hook returns an error"
	swallowed    faultKind = "a hook returns nil and sends nothing"
	forged       faultKind = "a hook replies with junk and sends nothing"
	replaced     faultKind = "the server's reply is replaced by junk"
	shortened    faultKind = "the server's reply loses its end"
	unauthorized faultKind = "the server refuses the handshake"
)

// junk lists replies that no script gives. Some look like a part of a real reply.
var junk = []any{
	nil, redis.Nil, "", "OK", "0", "-1", int64(-1), 1.0, true,
	[]any{},
	[]any{nil},
	[]any{int64(1)},
	[]any{"held"},
	[]any{"held", "x", int64(1)},
	[]any{"accepted"},
	[]any{"accepted", nil},
	[]any{"conflict"},
	[]any{"conflict", nil},
	[]any{"maybe", int64(1), ""},
	map[any]any{},
}

var faults = rapid.Custom(func(t *rapid.T) fault {
	return fault{
		Kind:   rapid.SampledFrom([]faultKind{replaced, forged, "", refused, swallowed, shortened, unauthorized}).Draw(t, "kind"),
		Junk:   rapid.SampledFrom(junk).Draw(t, "junk"),
		Spared: rapid.OneOf(rapid.Just[uint8](0), rapid.Uint8()).Draw(t, "spared"),
	}
})

// total reports whether no reply of the server gets through.
func (f fault) total() bool { return f.Kind != "" && (f.Kind != replaced || f.Spared == 0) }

// permanent reports whether f may cause a permanent error. A string may be the content of a key
// with foreign data.
func (f fault) permanent() bool {
	_, text := f.Junk.(string)
	return f.Kind == unauthorized || text && (f.Kind == forged || f.Kind == replaced)
}

// A spoiler is a hook of go-redis that applies a fault to all requests with scripts.
type spoiler struct {
	fault    atomic.Pointer[fault]
	stranger *redis.Client // has credentials that the server refuses
}

func newSpoiler(t *testing.T, addr string) *spoiler {
	s := &spoiler{stranger: connect(t, &redis.Options{Addr: addr, Username: "stranger", Password: "wrong"})}
	s.fault.Store(&fault{})
	return s
}

func connect(t testing.TB, o *redis.Options) *redis.Client {
	c := redis.NewClient(o)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (s *spoiler) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *spoiler) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	process := s.ProcessPipelineHook(func(ctx context.Context, cmds []redis.Cmder) error {
		cmds[0].SetErr(next(ctx, cmds[0]))
		return cmds[0].Err()
	})
	return func(ctx context.Context, cmd redis.Cmder) error { return process(ctx, []redis.Cmder{cmd}) }
}

func (s *spoiler) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		f := s.fault.Load()
		if f.Kind == "" || !slices.Contains([]string{"eval", "evalsha"}, cmds[0].Name()) {
			return next(ctx, cmds)
		}
		switch f.Kind {
		case refused:
			return errors.New("the circuit breaker is open")
		case swallowed:
			return nil
		case unauthorized:
			_, err := s.stranger.Pipelined(ctx, func(p redis.Pipeliner) error { return p.BatchProcess(ctx, cmds...) })
			return err
		case replaced, shortened:
			_ = next(ctx, cmds) // the commands have their errors
		}
		var first error
		for i, cmd := range cmds {
			if f.total() || f.Spared>>(i%8)&1 == 0 {
				f.spoil(cmd.(*redis.Cmd))
			}
			if first == nil {
				first = cmd.Err()
			}
		}
		return first
	}
}

func (f fault) spoil(cmd *redis.Cmd) {
	reply := f.Junk
	if f.Kind == shortened {
		reply = nil
		if list, ok := cmd.Val().([]any); ok {
			reply = list[:len(list)-1]
		}
	}
	err, _ := reply.(error)
	if err != nil {
		reply = nil
	}
	cmd.SetVal(reply)
	cmd.SetErr(err)
}

// ShortenMessages makes a client's next n Pub/Sub replies of a kind, such as "message", end after
// their first part. Hooks do not see these replies.
func ShortenMessages(kind string, n *atomic.Int32) func(*redis.Options) {
	rest := fmt.Sprintf("\r\n$%d\r\n%s\r\n", len(kind), kind)
	return func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, addr)
			return editedConn{c, func(p []byte) {
				if i := bytes.Index(p, []byte("3"+rest)); i >= 0 && n.Add(-1) >= 0 {
					p[i] = '1'
				}
			}}, err
		}
	}
}

type editedConn struct {
	net.Conn
	edit func([]byte)
}

func (c editedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.edit(p[:n])
	return n, err
}
