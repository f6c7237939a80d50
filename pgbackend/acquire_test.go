package pgbackend

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
)

func TestFullServerSharesTheConnection(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role + "; ALTER ROLE " + role + " CONNECTION LIMIT 1")
	b, err := fromURL(driver.Config{URL: url, Dial: new(net.Dialer).DialContext})
	must(t, err)
	t.Cleanup(b.db.close)
	must(t, b.Check(t.Context()))
	held, _ := s.take(b, "held")
	for name, request := range map[string]func() error{
		"Renew":   func() error { return held.Renew(t.Context()) },
		"Acquire": func() error { return acquire(t.Context(), newLock(b, "free")) },
	} {
		conn, err := b.db.acquire(t.Context())
		must(t, err)
		before, done := b.db.pool.Stat().NewConnsCount(), start(request)
		eventually(t, "the request has got no new connection", func() bool { return len(done) > 0 || b.db.pool.Stat().NewConnsCount() > before+1 })
		b.db.release(conn)
		want(t, name, <-done, nil)
	}

	conn, err := b.db.acquire(t.Context())
	must(t, err)
	defer conn.Release()
	if err := acquire(brief(t), newLock(b, "late")); !strings.Contains(fmt.Sprint(err), "CONNECTION LIMIT") {
		t.Errorf("a timeout does not name the full server: %v", err)
	}
}

func TestRenewalTakesAReleasedConnection(t *testing.T) {
	for name, c := range map[string]struct {
		refuses     bool
		busy, waits time.Duration
		want        error
	}{
		"slow login":           {false, time.Second, time.Second, nil},
		"refused":              {true, grace / 8, grace / 8, nil},
		"refused, and no luck": {true, time.Second, grace / 4, net.ErrClosed},
	} {
		synctest.Test(t, func(t *testing.T) {
			server := &slowServer{login: 4 * time.Second}
			db := server.database(t)
			busy, err := db.acquire(t.Context())
			must(t, err)
			server.refuses.Store(c.refuses)
			time.AfterFunc(c.busy, func() { db.release(busy) })
			began := time.Now()
			conn, err := db.acquireFirst(t.Context())
			if want(t, name, err, c.want); err == nil {
				conn.Release()
			}
			if time.Since(began) != c.waits {
				t.Errorf("%s: the renewal has waited for %v, want %v", name, time.Since(began), c.waits)
			}
		})
	}
}

func TestOldConnectionStaysUntilItIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &slowServer{login: time.Second}
		db := server.database(t)
		renewFor := func(d time.Duration) (age time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
				conn, err := db.acquireFirst(t.Context())
				must(t, err)
				age = time.Since(stateOf(conn.Conn().PgConn()).loggedIn)
				db.release(conn)
			}
			return age
		}
		renewFor(time.Minute)
		server.refuses.Store(true)
		if renewFor(2 * lifetime); server.dials.Load() > 70 {
			t.Errorf("%d attempts to replace it, want one a minute", server.dials.Load())
		}
		server.refuses.Store(false)
		if age := renewFor(lifetime * 3 / 4); age > lifetime || db.conns() != 1 {
			t.Errorf("there are %d connections, and one is %v old", db.conns(), age)
		}
	})
}
