package pgbackend

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A database sends statements. It knows nothing of locks.
type database struct {
	pool   *pgxpool.Pool
	slots  chan struct{} // one fewer than the pool has connections
	pooler pooler
	schema string // quoted
	hosts  string // for errors

	toRenewals, toCalls chan *pgxpool.Conn // see release

	wasReady atomic.Bool // Check has found the tables

	mayPrepare  bool   // the user's config allows it
	resetSQL    string // for a pooler's session
	pingTimeout time.Duration
	patient     sync.Mutex // held while a place in the pool waits for a slow server
	retires     bool       // old connections are left to retire, not to the pool
	retiring    sync.Mutex
	full        event // the server has refused to let the pool grow

	open      context.Context // until close
	stop      context.CancelFunc
	abandoned sync.WaitGroup // requests that are being canceled
}

// newDatabase changes config.
func newDatabase(config *pgxpool.Config, o settings) (db *database, err error) {
	c := config.ConnConfig
	db = &database{slots: make(chan struct{}, o.MaxConns-1), schema: quote(o.Schema), hosts: hostsOf(c)}
	db.mayPrepare = c.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
	config.PingTimeout = cmp.Or(config.PingTimeout, grace/4) // otherwise each dead idle connection would cost a renewal
	config.MaxConns, config.MinConns, config.MinIdleConns = o.MaxConns, 0, 0
	if db.resetSQL = resetSQL; config.AfterConnect == nil && !preparesConns(config) { // a hook may set the role on purpose
		db.resetSQL += resetRoleSQL
	}
	db.takeOverReleases(config, o.loginHook)
	if strings.Contains(db.hosts, ",") { // a call must have time left for the next host
		c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 2*time.Second)
	}
	if o.ambiguousURL {
		db.hosts = hiddenHosts
	}
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 5*time.Second) // an attempt occupies its place in the pool
	c.DefaultQueryExecMode = pgx.QueryExecModeExec             // prepares nothing by itself
	c.RuntimeParams["application_name"] = cmp.Or(c.RuntimeParams["application_name"], "distlock")
	c.ValidateConnect = db.pooler.requirePrimary
	c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &graceHandler{conn: conn.Conn(), open: db.open}
	}
	c.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" { // the message may be translated
			stateOf(conn).unconfirmed = true
		}
	}
	db.closeBrokenSoon(config)
	db.paceConnects(config)
	db.takeOverPings(config)
	db.pingTimeout = config.PingTimeout
	db.open, db.stop = context.WithCancel(context.Background())
	db.pool, err = pgxpool.NewWithConfig(context.Background(), config)
	return db, err
}

// close waits for the requests that are running.
func (db *database) close() {
	db.stop()
	db.pool.Close()
	db.abandoned.Wait()
}

func hostsOf(c *pgx.ConnConfig) string {
	_, first := pgconn.NetworkAddress(c.Host, c.Port)
	hosts := []string{first}
	for _, f := range c.Fallbacks {
		_, address := pgconn.NetworkAddress(f.Host, f.Port)
		hosts = append(hosts, address)
	}
	return strings.Join(slices.Compact(hosts), ",")
}

// Borrow lends a connection to distlock check, which reads the server's settings. schema is quoted.
func (b *backend) Borrow(ctx context.Context) (conn *pgxpool.Conn, schema string, err error) {
	conn, err = b.db.acquire(ctx)
	return conn, b.db.schema, err
}

// An event remembers when it has last happened.
type event struct{ last atomic.Pointer[time.Time] }

func (e *event) record() { e.last.Store(new(time.Now())) }

func (e *event) within(d time.Duration) bool {
	last := e.last.Load()
	return last != nil && time.Since(*last) < d
}

// A connState is what the driver has learnt about a connection.
type connState struct {
	loggedIn    time.Time
	retireAt    time.Time
	pingDue     bool // its new user has the patient place, and must call pingPatiently
	unconfirmed bool // its commit has stopped waiting for the synchronous standby; the server only warns of that
	pooled      bool // it leads to a pooler
	direct      int  // replies that have shown no sign of one
}

func stateOf(conn *pgconn.PgConn) *connState {
	s, ok := conn.CustomData()["distlock"].(*connState)
	if !ok {
		s = new(connState)
		conn.CustomData()["distlock"] = s
	}
	return s
}
