package pgbackend

import (
	"context"
	"crypto/rand"
	"errors"
	"math"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) {
	backendtest.Main(m, func(urls []string, prefix string, opts ...distlock.Option) (*distlock.Client, error) {
		return distlock.Open(context.Background(), urls[0]+"&prefix="+prefix, opts...)
	})
}

// unkind are defaults that the driver must override. The servers may skip fsync, since their machine does not crash.
var unkind = testbed.PostgresSettings(
	"default_transaction_isolation=serializable", "synchronous_commit=off", "wal_writer_delay=10s", "client_min_messages=error",
	"search_path=elsewhere", "DateStyle=German", "IntervalStyle=sql_standard", "TimeZone=Asia/Kathmandu", "bytea_output=escape",
	"fsync=off", "max_connections=400", "shared_buffers=16MB",
)

var (
	must       = expect.NoError
	eventually = expect.Within(time.Minute, 5*time.Millisecond)
)

// A store is a schema of its own on a server.
type store struct {
	t      testing.TB
	server *testbed.Server
	schema string
}

func newStore(t testing.TB, opts ...testbed.Option) *store {
	s := &store{t, testbed.Postgres(t, append(opts, unkind)...), newName()}
	s.exec("CREATE SCHEMA " + s.schema)
	return s
}

func newName() string { return "t" + strings.ToLower(rand.Text()) }

// url is that of the superuser, whose connections have the schema as their application_name.
func (s *store) url() string {
	return s.server.PostgresURL() + "&schema=" + url.QueryEscape(s.schema) + "&application_name=" + url.QueryEscape(s.schema)
}

// newRole returns a role without rights, and its URL.
func (s *store) newRole() (role, roleURL string) {
	role = newName()
	s.exec("CREATE ROLE " + role + " LOGIN PASSWORD 'hunter2'")
	_, rest, _ := strings.Cut(s.url(), "@")
	return role, "postgres://" + role + ":hunter2@" + rest
}

// connect returns a connection of the superuser.
func (s *store) connect() *pgx.Conn {
	s.t.Helper()
	conn, err := pgx.Connect(s.t.Context(), s.server.PostgresURL()+"&default_transaction_isolation=read%20committed&synchronous_commit=local&default_query_exec_mode=exec")
	must(s.t, err)
	s.t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

// exec runs a statement on the store's tables, and returns the number of its rows.
func (s *store) exec(sql string, args ...any) int {
	s.t.Helper()
	conn := s.connect()
	defer conn.Close(s.t.Context())
	tag, err := conn.Exec(s.t.Context(), inSchema(sql, quote(s.schema)), args...)
	must(s.t, err)
	return int(tag.RowsAffected())
}

// begin runs a statement in a transaction that stays open until commit.
func (s *store) begin(sql string, args ...any) (commit func()) {
	s.t.Helper()
	tx, err := s.connect().Begin(s.t.Context())
	must(s.t, err)
	_, err = tx.Exec(s.t.Context(), inSchema(sql, quote(s.schema)), args...)
	must(s.t, err)
	return func() { must(s.t, tx.Commit(s.t.Context())) }
}

// awaitWaiting returns when n of the store's connections wait for an event of this type or name.
func (s *store) awaitWaiting(n int, event string) {
	s.t.Helper()
	eventually(s.t, "the requests wait at the server", func() bool {
		return s.exec("SELECT FROM pg_stat_activity WHERE application_name = $1 AND $2 IN (wait_event_type, wait_event)", s.schema, event) == n
	})
}

// driver returns a driver that has passed its check, and does not sweep. Its first connection prepares statements.
func (s *store) driver() *backend { return s.driverWith(new(net.Dialer).DialContext) }

func (s *store) driverWith(dial func(context.Context, string, string) (net.Conn, error)) *backend {
	s.t.Helper()
	b, err := fromURL(driver.Config{URL: s.url(), Dial: dial})
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, b.Close(context.Background())) })
	for range 10 {
		must(s.t, b.Check(s.t.Context()))
	}
	b.nextSweep.Store(math.MaxInt64)
	return b
}

func newLock(b *backend, name string) *lock {
	return b.NewLock(driver.Request{Name: name, Owner: rand.Text(), TTL: time.Minute}).(*lock)
}

func (s *store) take(b *backend, name string) (l *lock, number uint64) {
	s.t.Helper()
	l = newLock(b, name)
	number, err := l.Acquire(s.t.Context())
	must(s.t, err)
	return l, number
}

func client(t testing.TB, url string, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := distlock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func cycle(ctx context.Context, c *distlock.Client) error {
	lk, err := c.TryLock(ctx, newName())
	if err != nil {
		return err
	}
	return lk.Unlock()
}

func start(call func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return done
}

func acquire(ctx context.Context, l *lock) error {
	_, err := l.Acquire(ctx)
	return err
}

func want(t testing.TB, what string, err, target error) {
	t.Helper()
	if !errors.Is(err, target) {
		t.Errorf("%s: %v, want %v", what, err, target)
	}
}
