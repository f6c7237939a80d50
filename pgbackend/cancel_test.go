package pgbackend

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestAbandonedCommitIsCanceled(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := testbed.Postgres(t, testbed.Own(), unkind)
	s := &store{t, server, "public"}
	s.driver() // creates the tables
	s.set("synchronous_standby_names", "absent")
	server.Restart(t, true)

	// The first cancel is lost.
	for name, tt := range map[string]struct {
		poolMode string
		closes   bool
		delay    time.Duration // of the second cancel
	}{
		"direct":         {},
		"direct-close":   {closes: true},
		"pooled":         {poolMode: "transaction"},
		"pooled-slow":    {poolMode: "transaction", closes: true, delay: grace * 3 / 2},
		"statement-mode": {poolMode: "statement", closes: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := &store{t, server, "public"}
			defer s.exec("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
			entrance := s
			if tt.poolMode != "" {
				entrance = s.pooled("pool_mode=" + tt.poolMode)
			}
			var abandoned, lost atomic.Bool
			b := entrance.driverWith(func(ctx context.Context, network, address string) (net.Conn, error) {
				if abandoned.Load() {
					if !lost.Swap(true) {
						return nil, net.ErrClosed
					}
					time.Sleep(tt.delay)
				}
				return new(net.Dialer).DialContext(ctx, network, address)
			})
			ctx, cancel := context.WithCancel(t.Context())
			acquired := start(func() error { return acquire(ctx, newLock(b, name)) })
			s.awaitWaiting(1, "SyncRep")
			abandoned.Store(true)
			if cancel(); tt.closes {
				b.db.close()
				if s.exec("SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'") > 0 {
					t.Error("the commit still waits after close")
				}
			}
			if err := <-acquired; !errors.Is(err, context.Canceled) || !mayHaveRun(err) {
				t.Errorf("got %v, want a canceled request that may have run", err)
			}
			s.awaitWaiting(0, "SyncRep")
			eventually(t, "the driver leaves what may be a former primary", func() bool { return b.db.hosts[0].conns() == 0 })
		})
	}

	t.Run("reset-by-a-firewall", func(t *testing.T) {
		s := &store{t, server, "public"}
		pooler := s.pooled()
		var firewall net.Conn // of the first connection
		b := pooler.driverWith(func(ctx context.Context, _, _ string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", pooler.server.Addr())
			if err != nil || firewall != nil {
				return conn, err
			}
			t.Cleanup(func() { conn.Close() })
			var ours net.Conn
			ours, firewall = net.Pipe()
			go io.Copy(conn, firewall)
			go io.Copy(firewall, conn)
			return peerConn{ours, conn.RemoteAddr()}, nil // elsewhere than on loopback, the young server would pause
		})
		acquired := start(func() error { return acquire(t.Context(), newLock(b, "reset")) })
		s.awaitWaiting(1, "SyncRep")
		firewall.Close()
		<-acquired
		s.awaitWaiting(0, "SyncRep")
	})
}

func TestCancelsAreBounded(t *testing.T) {
	for name, tt := range map[string]struct {
		reply               time.Duration
		pooled, synchronous bool
		cancels, conns      int32
	}{
		"within the grace":           {reply: grace - 1, synchronous: true, conns: 1},
		"after the first cancel":     {reply: grace + 1, synchronous: true, cancels: 1},
		"never":                      {reply: time.Hour, synchronous: true, pooled: true, cancels: 6},
		"a pooler without a standby": {reply: time.Hour, pooled: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &slowServer{ping: tt.reply + time.Second}
			db := server.database(t)
			db.pooler.present.Store(tt.pooled)
			db.pooler.synchronous.Store(tt.synchronous)
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			conn, err := db.acquire(ctx, request{})
			must(t, err)
			pgConn := conn.Conn().PgConn()

			err = db.use(ctx, request{}, conn, pgConn.Ping)
			if deadline, _ := ctx.Deadline(); time.Since(deadline) > grace || (err == nil) != (tt.reply < grace) {
				t.Errorf("%s: got %v, %v after the deadline", name, err, time.Since(deadline))
			}
			if time.Sleep(grace + 1); db.hosts[0].conns() != tt.conns {
				t.Errorf("%s: the pool has %d connections, want %d", name, db.hosts[0].conns(), tt.conns)
			}
			closed := false
			select {
			case <-pgConn.CleanupDone():
				closed = true
			case <-time.After(cancelTime):
			}
			if closed != (tt.conns == 0) {
				t.Errorf("%s: the connection is closed: %v", name, closed)
			}
			if got := server.dials.Load() - 1; got != tt.cancels {
				t.Errorf("%s: %d cancels, want %d", name, got, tt.cancels)
			}
		})
	}
}

func TestCancelWaitsForASilentPooler(t *testing.T) {
	for closedAfter, want := range map[time.Duration]time.Duration{0: cancelTime, time.Hour: cancelTime + lingerTime} {
		synctest.Test(t, func(t *testing.T) {
			db := (&slowServer{cancel: time.Hour}).database(t)
			conn, err := db.acquire(t.Context(), request{})
			must(t, err)
			defer time.AfterFunc(closedAfter, db.stop).Stop()
			began, ended := time.Now(), make(chan struct{})
			close(ended)
			if db.abandon(conn, ended); time.Since(began) != want {
				t.Errorf("the pooler has had %v for the cancel, want %v", time.Since(began), want)
			}
		})
	}
}
