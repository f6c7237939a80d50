package redisconn

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

// A handshake gives the result of a TLS handshake to one dial.
type handshake chan func() (net.Conn, error)

// errTaken says that another dial has got the result, or that the handshake was abandoned. go-redis then tries again.
var errTaken = &net.OpError{Op: "dial", Net: "tcp", Err: errors.New("the server is slow with TLS handshakes")}

func (h handshake) await(ctx context.Context) (net.Conn, error) {
	select {
	case result, ok := <-h:
		if !ok {
			return nil, errTaken
		}
		return result()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// handshakes keeps a fleet from burying a slow server. go-redis repeats a dial that has timed out, and the server would
// pay for each handshake. So one that is overdue goes on for a while, and the next dials to its address wait for it.
type handshakes struct{ overdue sync.Map } // by address

// run calls secure, and waits for it until the deadline of ctx.
func (hs *handshakes) run(ctx context.Context, address string, secure func(context.Context) (net.Conn, error)) (net.Conn, error) {
	h := make(handshake)
	wanted, abandon := context.WithCancel(context.Background())
	go func() {
		defer close(h)
		defer hs.overdue.CompareAndDelete(address, h)
		conn, err := secure(wanted)
		if errors.Is(err, context.Canceled) {
			return
		}
		select {
		case h <- func() (net.Conn, error) { return conn, err }:
		case <-wanted.Done():
			if err == nil {
				conn.Close()
			}
		}
	}()
	conn, err := h.await(ctx)
	if err == context.DeadlineExceeded { //nolint:errorlint // only that of ctx
		if _, another := hs.overdue.LoadOrStore(address, h); !another {
			time.AfterFunc(handshakeGrace, abandon)
			return nil, err
		}
	}
	abandon()
	return conn, err
}
