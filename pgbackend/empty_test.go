package pgbackend

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
)

// With longQuarantine in its URL, a Client takes every server of the tests for a young one.
const (
	longQuarantine = "&quarantine=1000h"
	longLength     = 1000 * time.Hour
)

// remoteDriver returns a driver that has passed its check, and believes that its server is on another machine.
func remoteDriver(t testing.TB, url string) *backend {
	t.Helper()
	return dialingDriver(t, faultproxy.Remote(url), dialLocal)
}

func dialLocal(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, faultproxy.Local(address))
}

// uptime returns how long the server has run.
func (s *store) uptime() time.Duration {
	var seconds float64
	must(s.t, s.connect().QueryRow(s.t.Context(), "SELECT extract(epoch FROM clock_timestamp() - pg_postmaster_start_time())::float8").Scan(&seconds))
	return time.Duration(seconds * float64(time.Second))
}

// wantPauseUntil checks that b grants no lock before the server has run for this long. On a slow machine, it may have.
func (s *store) wantPauseUntil(age time.Duration, what string, b *backend) {
	s.t.Helper()
	err := acquire(s.t.Context(), newLock(b, "job"))
	least := age - s.uptime() - time.Millisecond
	if least <= 0 {
		return
	}
	pause := quarantine.In(err)
	if pause == nil || pause.Left < least || pause.Left > age || !strings.Contains(pause.Cause, "lost its data") {
		s.t.Errorf("%s: %v, want a pause of %v to %v for a start without data", what, err, least, age)
	}
}

func TestServerComesBackEmpty(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	old, empty := newStore(t, testbed.Own()), newStore(t, testbed.Own())
	empty.schema = old.schema
	empty.exec("CREATE SCHEMA " + empty.schema)
	var server atomic.Pointer[testbed.Server]
	server.Store(old.server)
	open := func() *backend {
		return dialingDriver(t, faultproxy.Remote(old.url()), func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialLocal(ctx, network, server.Load().Addr())
		})
	}
	old.take(old.driver(), "first")
	old.exec("UPDATE public.distlock_buckets SET number = 0 WHERE bucket = -1") // as on a server that has run for long
	holder := open()
	held, _ := old.take(holder, "job")

	old.server.Kill(t)
	empty.server.Restart(t, true)
	server.Store(empty.server)
	eventually(t, "the holder misses the tables", func() bool { return task.IsPermanent(held.Renew(ctx)) })
	empty.exec(CreateSQL(empty.schema))
	empty.wantPauseUntil(quarantine.Default, "a Client in use, after a migration", holder)
	want(t, "a renewal", held.Renew(ctx), driver.ErrNotHeld)

	empty.exec("DROP TABLE public.distlock_locks, public.distlock_buckets, public.distlock_marks")
	empty.wantPauseUntil(quarantine.Default, "a new Client, which creates the tables", open())
	empty.wantPauseUntil(quarantine.Default, "a Client on loopback that comes later", empty.driver())

	empty.ageRecord(quarantine.Default)
	empty.server.Restart(t, true)
	empty.take(open(), "after a restart with the data")
}

func TestWhoWaitsForAYoungServer(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T, *store){
		"a first program": func(t *testing.T, s *store) {
			b := remoteDriver(t, s.url()+longQuarantine)
			_, err := b.Inspect(t.Context(), "job")
			if must(t, err); s.exec("SELECT FROM public.distlock_buckets") != 0 {
				t.Error("a Client that only reads has written a row")
			}
			s.wantPauseUntil(longLength, "the driver", b)

			c, err := distlock.New(remoteDriver(t, s.url()+longQuarantine))
			must(t, err)
			defer c.Close()
			_, err = c.TryLock(t.Context(), "job")
			if t.Log(err); !errors.Is(err, distlock.ErrUnavailable) || !strings.Contains(err.Error(), quarantine.Advice) {
				t.Error("TryLock has not explained the pause")
			}
		},
		"behind a pooler on the server's machine": func(t *testing.T, s *store) {
			s.wantPauseUntil(longLength, "the driver", remoteDriver(t, s.via(testbed.PgBouncer(t, s.server).Addr())+longQuarantine))
		},
		"a dump from another server": func(t *testing.T, s *store) {
			s.exec(createSQL + "INSERT INTO public.distlock_buckets VALUES (-1, 0, '{42,1}')")
			s.wantPauseUntil(longLength, "the driver", remoteDriver(t, s.url()+longQuarantine))
		},
		"a lock of a release without the record": func(t *testing.T, s *store) {
			held, _ := s.take(driverFor(t, s.url()+"&quarantine=0"), "held")
			held.b = remoteDriver(t, s.url()+longQuarantine)
			s.wantPauseUntil(longLength, "the driver", held.b)
			must(t, held.Renew(t.Context()))
			must(t, held.Release(t.Context()))
		},
		"loopback comes first": func(t *testing.T, s *store) {
			s.take(driverFor(t, s.url()+longQuarantine), "first")
			s.take(driverFor(t, s.url()+longQuarantine), "second")
			s.wantPauseUntil(longLength, "a remote driver", remoteDriver(t, s.url()+longQuarantine))
		},
		"a dialer that leads away from localhost": func(t *testing.T, s *store) {
			s.take(driverFor(t, s.url()+longQuarantine), "first")
			s.wantPauseUntil(longLength, "the driver", dialingDriver(t, s.url()+longQuarantine, func(ctx context.Context, network, _ string) (net.Conn, error) {
				conn, err := dialLocal(ctx, network, s.server.Addr())
				return peerConn{conn, new(net.TCPAddr)}, err // as through SSH
			}))
		},
		"an old server": func(t *testing.T, s *store) {
			eventually(t, "the server has run for a second", func() bool { return s.uptime() > time.Second })
			s.take(remoteDriver(t, s.url()+"&quarantine=1s"), "first")
			s.take(remoteDriver(t, s.url()+longQuarantine), "with a longer quarantine")
		},
		"no quarantine": func(t *testing.T, s *store) { s.take(remoteDriver(t, s.url()+"&quarantine=0"), "first") },
	} {
		t.Run(name, func(t *testing.T) { test(t, newStore(t)) })
	}
}

// A peerConn makes up its peer.
type peerConn struct {
	net.Conn
	peer net.Addr
}

func (c peerConn) RemoteAddr() net.Addr { return c.peer }
