package conn

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A load balancer gives every third connection to a frozen leader. The followers close theirs until they have
// elected a new one. By then the timeouts are long, and a session with the default timeout may have only 3 s left.
func TestFrozenLeaderBehindOneAddress(t *testing.T) {
	for election := time.Second; election < 10*time.Second; election += 100 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			var dialed atomic.Int32
			elected := time.Now().Add(election)
			s := openFake(t, func(ctx context.Context, _, _ string) (net.Conn, error) {
				switch n := dialed.Add(1); {
				case n%3 == 0:
					<-ctx.Done()
					return nil, ctx.Err()
				case n > 1 && time.Now().Before(elected):
					return nil, io.EOF
				}
				return fakeServer(func(c net.Conn) { io.Copy(io.Discard, c) }), nil
			}, "balancer:1")
			s.ensemble.timeouts.Store(100) // as after some rounds of silence
			s.conn.Close()
			synctest.Wait()
			if _, err := s.Conn(t.Context()); err != nil || time.Since(elected) > 2500*time.Millisecond {
				t.Errorf("%v after an election of %v, Conn returns %v", time.Since(elected), election, err)
			}
		})
	}
}

// A member that is cut off closes each connection. A program's first call must not fail for that.
func TestOpenTriesOneAddressAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dialed atomic.Int32
		openFake(t, func(context.Context, string, string) (net.Conn, error) {
			if dialed.Add(1) < 3 {
				return nil, io.EOF
			}
			return fakeServer(func(c net.Conn) { io.Copy(io.Discard, c) }), nil
		}, "balancer:1")
	})
}
