package conn

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"slices"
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

// A server closes a session's earlier connection when a handshake arrives. So if it is slower than the head start,
// the spare handshakes displace the one that it is about to answer.
func TestSlowServerAtOneAddress(t *testing.T) {
	const runs = 20 // since the pauses are random
	for _, delay := range slices.Repeat([]time.Duration{1500 * time.Millisecond, 3 * time.Second}, runs) {
		synctest.Test(t, func(t *testing.T) {
			var slow atomic.Bool
			var latest atomic.Pointer[net.Conn]
			s := openFake(t, func(context.Context, string, string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					defer server.Close()
					var req connectRequest
					if binary.Read(server, binary.BigEndian, &req); req.Session != 0 {
						if earlier := latest.Swap(&server); earlier != nil {
							(*earlier).Close()
						}
					}
					if slow.Load() {
						time.Sleep(delay)
					}
					server.Write(granted)
					for p, err := readPacket(server); err == nil; p, err = readPacket(server) {
						if slices.Equal(withLength(p), endPacket()) {
							server.Write(frame(endXid, codeOK))
							return
						}
					}
				}()
				return client, nil
			}, "a:1")
			slow.Store(true)
			s.conn.Close()
			synctest.Wait()
			ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
			defer cancel()
			if _, err := s.Conn(ctx); err != nil {
				t.Errorf("with handshakes of %v: %v", delay, err)
			}
			s.ensemble.Close()
			time.Sleep(delay) // for the fake's last handshake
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

// A Client closes its driver without waiting for calls that are late, and these may still start goroutines.
func TestGoDuringClose(t *testing.T) {
	for range 20_000 {
		e, late := NewEnsemble(Config{}), make(chan struct{})
		var ended atomic.Bool
		e.Go(func() { <-e.Context().Done(); ended.Store(true) })
		go func() {
			for !ended.Load() {
				runtime.Gosched()
			}
			e.Go(func() { close(late) })
		}()
		if e.Close(); !ended.Load() {
			t.Fatal("Close has not waited")
		}
		<-late
	}
}
