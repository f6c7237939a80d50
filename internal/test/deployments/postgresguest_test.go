//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// In these tests, the Clients share PostgreSQL and PgBouncer with an application.

var (
	directPostgres = map[string]postgresSetup{"15": {}, "18": {program: postgres18}}
	pooledPostgres = map[string]postgresSetup{
		"15-pgbouncer": {pooled: true}, "18-pgbouncer-1.26": {program: postgres18, bouncer: pgBouncer126, pooled: true},
	}
)

func onPostgres(t *testing.T, test func(*testing.T, postgresSetup), groups ...map[string]postgresSetup) {
	for _, setups := range groups {
		for name, setup := range setups {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, setup)
			})
		}
	}
}

// connectApp opens a connection of the application, until the test ends.
func connectApp(t *testing.T, url string) (*pgx.Conn, error) {
	conn, err := pgx.Connect(t.Context(), url+"&default_query_exec_mode=simple_protocol")
	if err == nil {
		t.Cleanup(func() { conn.Close(context.Background()) })
	}
	return conn, err
}

// A postgresFleet is Clients that each hold a lock.
type postgresFleet struct {
	clients          []*distlock.Client
	locks            []*distlock.Lock
	renewals, missed atomic.Int64
}

func (d *postgresDeployment) fleet(t *testing.T, size int) *postgresFleet {
	f := new(postgresFleet)
	for i := range size {
		c := d.open(t, distlock.WithObserver(func(_ context.Context, e distlock.Event) {
			if e.Kind == distlock.EventRenewed {
				if f.renewals.Add(1); e.Err != nil {
					f.missed.Add(1)
				}
			}
		}))
		l, err := c.Lock(t.Context(), fmt.Sprint("leader/", i))
		must(t, err)
		f.clients, f.locks = append(f.clients, c), append(f.locks, l)
	}
	t.Cleanup(f.close)
	return f
}

// close closes all Clients at once, since each waits for its holder.
func (f *postgresFleet) close() {
	var closing sync.WaitGroup
	for _, c := range f.clients {
		closing.Go(func() { _ = c.Close() })
	}
	closing.Wait()
}

// serve lets eight handlers in each of the first four Clients lock new names, until ctx ends.
func (f *postgresFleet) serve(ctx context.Context) (summary string) {
	var handlers sync.WaitGroup
	var calls, failed atomic.Int64
	for i := range 32 {
		handlers.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				err := distlock.Do(ctx, f.clients[i%4], fmt.Sprint("order/", calls.Add(1)), doNothing, distlock.WithWait(time.Second))
				if err != nil && ctx.Err() == nil {
					failed.Add(1)
				}
			}
		})
	}
	handlers.Wait()
	return fmt.Sprintf("%d of %d calls failed", failed.Load(), calls.Load())
}

func (f *postgresFleet) wantLocksKept(t *testing.T, calls string) {
	t.Helper()
	var lost []error
	for _, l := range f.locks {
		if err := l.Err(); err != nil {
			lost = append(lost, err)
		}
	}
	t.Logf("%d of %d locks were lost; %d of %d renewals failed; %s", len(lost), len(f.locks), f.missed.Load(), f.renewals.Load(), calls)
	if len(lost) > 0 {
		t.Error(lost[0])
	}
}

// The application's queries wait for 3 s in PgBouncer's queue. Handlers give up sooner than that.
func TestPostgresBusyPgBouncer(t *testing.T) {
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		setup.bouncerSettings = []string{"default_pool_size=2", "max_client_conn=1000"}
		d := startPostgres(t, setup)
		f := d.fleet(t, 200)
		conns := make([]*pgx.Conn, 26)
		for i := range conns {
			var err error
			conns[i], err = connectApp(t, d.url(t))
			must(t, err)
		}
		busy, cancel := context.WithTimeout(t.Context(), 2*defaultTTL)
		defer cancel()
		var app sync.WaitGroup
		defer app.Wait()
		for _, conn := range conns {
			app.Go(func() {
				for busy.Err() == nil {
					if _, err := conn.Exec(t.Context(), "SELECT pg_sleep(0.25)"); err != nil {
						t.Errorf("the application: %v", err)
						return
					}
				}
			})
		}
		f.wantLocksKept(t, f.serve(busy))
		var logins int
		if d.scan(t, "SELECT sum(sessions)::int FROM pg_stat_database", &logins); logins > 20 {
			t.Errorf("the calls that gave up have cost the server about %d logins", logins)
		}
	}, pooledPostgres)
}

// The Client cannot tell a lost reply from a long queue. The request occupies the only connection that calls may use.
func TestPostgresCloseAfterALostReply(t *testing.T) {
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		d := startPostgres(t, setup)
		proxy := d.entrances[0].Proxy(t)
		c := openURL(t, strings.Replace(d.url(t), proxy.Target(), proxy.Addr(), 1)+"&pool_max_conns=2")
		checkAtOnce(t, d.open(t), "first") // writes the record of the quarantine
		must(t, c.Ping(t.Context()))
		held := func() (held bool) {
			d.scan(t, "SELECT EXISTS (SELECT FROM distlock_locks)", &held)
			return held
		}

		proxy.SwallowReplies(1)
		called := make(chan error, 1)
		go func() { called <- distlock.Do(t.Context(), c, "x", doNothing) }()
		expect.Within(10*time.Second, 10*time.Millisecond)(t, "the server has granted the lock", held)
		must(t, c.Close())
		if err := <-called; !errors.Is(err, distlock.ErrClosed) || held() {
			t.Errorf("the call has returned %v; the lock is still held: %v", err, held())
		}
	}, directPostgres, pooledPostgres)
}

// The application takes each connection that the server has left, or that becomes free.
func TestPostgresFullServer(t *testing.T) {
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		setup.bouncerSettings = []string{"max_client_conn=210"}
		d := startPostgres(t, setup, testbed.PostgresSettings("max_connections=210"))
		f := d.fleet(t, 200)
		direct := &postgresDeployment{entrances: []*testbed.Server{d.primary}}
		fill := func() {
			for _, url := range []string{direct.url(t), d.url(t)} {
				for err := error(nil); err == nil; {
					_, err = connectApp(t, url)
				}
			}
		}
		fill()
		full, cancel := context.WithTimeout(t.Context(), 2*defaultTTL)
		defer cancel()
		calls := make(chan string, 1)
		go func() { calls <- f.serve(full) }()
		for ; full.Err() == nil; time.Sleep(time.Second) {
			fill()
		}
		f.wantLocksKept(t, <-calls)
	}, directPostgres, pooledPostgres)
}

// A commit that waits for a standby does not notice that its client has gone. PgBouncer replaces its connection, so
// such processes could fill the server.
func TestPostgresAbsentStandby(t *testing.T) {
	onPostgres(t, func(t *testing.T, setup postgresSetup) {
		setup.bouncerSettings = []string{"max_client_conn=1000"}
		d := startPostgres(t, setup)
		d.standby = testbed.PostgresStandby(t, d.primary)
		d.synchronize(t)
		size := 20
		if setup.pooled {
			size = 200
		}
		f := d.fleet(t, size)
		d.standby.Kill(t)
		away, cancel := context.WithTimeout(t.Context(), 25*time.Second)
		defer cancel()
		waiting := func() (n int) {
			d.scan(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND application_name = 'distlock'", &n)
			return n
		}
		served := make(chan string, 1)
		go func() { served <- f.serve(away) }()
		eventually(t, "a commit waits", func() bool { return waiting() > 0 })
		<-served
		if f.close(); !within(patience, func() bool { return waiting() == 0 }) {
			t.Errorf("%d processes of the server still wait after Close", waiting())
		}
	}, directPostgres, pooledPostgres)
}
