package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// Server is one running server.
//
// The methods with a testing.TB are for tests. They fail the test on an error. Programs
// use the same methods of [Fault]. Do not call methods that pause, kill or restart the
// same server concurrently.
type Server struct {
	kind    kind
	addr    string
	bed     *Bed
	spec    *spec
	inst    instance // nil for an external server
	ready   func(ctx context.Context, addr string) error
	link    *faultproxy.Proxy
	host    *redisHost // nil without the option Zones
	busPort int        // of a node of a Redis Cluster
	login   redisLogin
	tls     tlsMode
	shared  bool
}

// Addr returns the server's host:port for clients.
func (s *Server) Addr() string { return s.addr }

// PID returns the server's process ID, which changes with each restart. It returns 0 for an
// external server, and for a container whose process is not visible in /proc.
func (s *Server) PID() int {
	if s.inst == nil {
		return 0
	}
	return s.inst.pid()
}

// Ping checks once whether the server is ready for clients. A member of a cluster is ready
// only while it has a quorum.
func (s *Server) Ping(ctx context.Context) error {
	if err := s.ready(ctx, s.addr); err != nil {
		return fmt.Errorf("testbed: ping %s at %s: %w", s.kind, s.addr, err)
	}
	return nil
}

// Link returns the proxy between a Redis replica or a [PostgresStandby] and its primary. Cut it to
// stop the replication. Link returns nil for all other servers, for external replicas, and if ports are [Bed.Published].
func (s *Server) Link() *faultproxy.Proxy { return s.link }

// Fault returns the faults of the server, for use without a testing.TB.
func (s *Server) Fault() Fault { return Fault{s} }

// Pause freezes the server until Resume. Its connections stay open, but it does not
// respond.
func (s *Server) Pause(t testing.TB) { t.Helper(); try(t, s.Fault().Pause) }

// Resume ends Pause.
func (s *Server) Resume(t testing.TB) { t.Helper(); try(t, s.Fault().Resume) }

// Kill ends the server at once (SIGKILL).
func (s *Server) Kill(t testing.TB) { t.Helper(); try(t, s.Fault().Kill) }

// Stop asks the server to shut down (SIGTERM), as an operator would, and waits until it has ended.
// PostgreSQL gets SIGINT, for a fast shutdown.
func (s *Server) Stop(t testing.TB) { t.Helper(); try(t, s.Fault().Stop) }

// Restart kills the server if it is running, starts it at the same address and waits
// until it responds. If keepData is false, it deletes the server's data first. A member of
// an etcd cluster refuses to start then, and the error matches [ErrExited].
func (s *Server) Restart(t testing.TB, keepData bool) {
	t.Helper()
	try(t, func(ctx context.Context) error { return s.Fault().Restart(ctx, keepData) })
}

// Proxy returns a new fault proxy in front of the server. It closes at the end of the test.
func (s *Server) Proxy(t testing.TB) *faultproxy.Proxy {
	t.Helper()
	p, err := faultproxy.New(s.addr)
	check(t, err)
	t.Cleanup(func() { check(t, p.Close()) })
	return p
}

// Promote makes a Redis replica or a [PostgresStandby] a primary. It returns when the server accepts writes.
func (s *Server) Promote(t testing.TB) { t.Helper(); try(t, s.Fault().Promote) }

// Logs returns the last lines of the server's output.
func (s *Server) Logs() string {
	if s.inst == nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	return s.inst.logs(ctx)
}

// try runs a fault for a test. It does not use the test's context, since many tests undo
// faults in a Cleanup, where that context has ended.
func try(t testing.TB, fault func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*startTimeout)
	defer cancel()
	check(t, fault(ctx))
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Fault makes a server fail.
type Fault struct{ s *Server }

func (f Fault) own(what string) error {
	switch {
	case f.s.inst == nil:
		return fmt.Errorf("testbed: %s %s: an external server cannot be controlled: %w", what, f.s.kind, errors.ErrUnsupported)
	case f.s.shared:
		return fmt.Errorf("testbed: %s %s: the server is shared with other tests; use the option testbed.Own()", what, f.s.kind)
	}
	return nil
}

func (f Fault) do(ctx context.Context, what string, fn func(context.Context) error) error {
	if err := f.own(what); err != nil {
		return err
	}
	if err := fn(ctx); err != nil {
		return fmt.Errorf("testbed: %s %s: %w", what, f.s.kind, err)
	}
	return nil
}

// Pause is [Server.Pause].
func (f Fault) Pause(ctx context.Context) error {
	return f.do(ctx, "pause", func(ctx context.Context) error { return f.s.inst.pause(ctx) })
}

// Resume is [Server.Resume].
func (f Fault) Resume(ctx context.Context) error {
	return f.do(ctx, "resume", func(ctx context.Context) error { return f.s.inst.resume(ctx) })
}

// Kill is [Server.Kill].
func (f Fault) Kill(ctx context.Context) error {
	return f.do(ctx, "kill", func(ctx context.Context) error { return f.s.inst.kill(ctx) })
}

// Stop is [Server.Stop].
func (f Fault) Stop(ctx context.Context) error {
	return f.do(ctx, "stop", func(ctx context.Context) error { return f.s.inst.stop(ctx) })
}

// Restart is [Server.Restart].
func (f Fault) Restart(ctx context.Context, keepData bool) error {
	return f.do(ctx, "restart", func(ctx context.Context) error {
		if err := f.s.inst.kill(ctx); err != nil {
			return err
		}
		if !keepData {
			if err := f.s.inst.wipe(ctx); err != nil {
				return err
			}
		}
		if err := f.s.inst.start(ctx); err != nil {
			return err
		}
		return f.s.waitReady(ctx)
	})
}

// Promote is [Server.Promote].
func (f Fault) Promote(ctx context.Context) error {
	return f.do(ctx, "promote", func(ctx context.Context) error {
		if f.s.kind == kindPostgres {
			// A query that waits for the promotion holds a snapshot, for which the recovery may wait in turn.
			if err := f.s.confirm(ctx, "SELECT pg_promote(wait => false)"); err != nil {
				return err
			}
			return poll(ctx, "the promotion", func() error { return f.s.confirm(ctx, "SELECT NOT pg_is_in_recovery()") })
		}
		return f.s.order(ctx, "REPLICAOF", "NO", "ONE")
	})
}

// StopFollowing makes a Redis replica miss all later writes of its primary. It stays a replica, and keeps its data.
func (f Fault) StopFollowing(ctx context.Context) error {
	return f.do(ctx, "stop the replication of", func(ctx context.Context) error {
		return f.s.order(ctx, "REPLICAOF", "127.0.0.1", 0) // nothing can listen on this port
	})
}

// waitReady waits until the server responds.
func (s *Server) waitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		once, cancel := context.WithTimeout(ctx, 2*time.Second)
		err := s.ready(once, s.addr)
		cancel()
		if err == nil {
			return nil
		}
		if s.inst != nil && s.inst.exited(ctx) {
			return fmt.Errorf("testbed: %s at %s: %w:\n%s", s.kind, s.addr, ErrExited, s.Logs())
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("testbed: %s at %s does not respond: %w\n%s", s.kind, s.addr, err, s.Logs())
		}
	}
}

// tell opens a connection, sends text and waits for a line of reply, whatever it says.
func tell(ctx context.Context, addr, text string) error {
	_, err := askAll(ctx, noTLS, addr, text, func(got string) bool { return strings.HasSuffix(got, "\n") })
	return err
}

// askAll opens a connection, sends text and returns the reply. It reads until enough
// returns true or the server closes the connection.
func askAll(ctx context.Context, mode tlsMode, addr, text string, enough func(string) bool) (string, error) {
	var d net.Dialer
	c, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	conn := c
	if mode != noTLS {
		conn = tls.Client(c, mode.clientConfig())
	}
	if _, err := io.WriteString(conn, text); err != nil {
		return "", err
	}
	var got []byte
	buf := make([]byte, 4096)
	for {
		n, err := conn.Read(buf)
		got = append(got, buf[:n]...)
		if enough(string(got)) || errors.Is(err, io.EOF) {
			return string(got), nil
		}
		if err != nil {
			return string(got), err
		}
	}
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
