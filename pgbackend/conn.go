package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"net"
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
	schema string        // quoted
	hosts  string

	wasReady atomic.Bool // Check has found the tables

	mayPrepare  bool // the user's config allows it
	pingTimeout time.Duration
	patient     sync.Mutex // held while a place in the pool waits for a slow server

	open context.Context // until close
	stop context.CancelFunc
}

// grace is how long a request may outlast its context. Giving up breaks its connection, and a new one costs a
// busy server far more than the reply.
const grace = time.Second

// newDatabase changes config.
func newDatabase(config *pgxpool.Config, o Options) (db *database, err error) {
	c := config.ConnConfig
	db = &database{slots: make(chan struct{}, o.MaxConns-1), schema: quote(o.Schema), hosts: hostsOf(c)}
	db.mayPrepare = c.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
	config.PingTimeout = cmp.Or(config.PingTimeout, grace/4) // otherwise each dead idle connection would cost a renewal
	config.MaxConns, config.MinConns, config.MinIdleConns = o.MaxConns, 0, 0
	if strings.Contains(db.hosts, ",") { // a call must have time left for the next host
		c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 2*time.Second)
	}
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 5*time.Second) // an attempt occupies its place in the pool
	c.DefaultQueryExecMode = pgx.QueryExecModeExec             // prepares nothing by itself
	c.RuntimeParams["application_name"] = cmp.Or(c.RuntimeParams["application_name"], "distlock")
	c.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite // finds the primary among several hosts
	c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.DeadlineContextWatcherHandler{Conn: conn.Conn(), DeadlineDelay: grace}
	}
	c.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" { // the message may be translated
			stateOf(conn).unconfirmed = true
		}
	}
	closeBrokenSoon(config)
	paceConnects(config, db.connectPatiently)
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

// connecting is the key of a context that gets a connection from the pool.
type connecting struct{}

// closeBrokenSoon frees the place of a broken connection within the grace time. pgx cancels its statement over a second
// connection, and would wait 15 s for a silent server. Meanwhile no renewal could reach the next primary.
func closeBrokenSoon(config *pgxpool.Config) {
	dial, beforeClose := config.ConnConfig.DialFunc, config.BeforeClose
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if ctx.Value(connecting{}) != nil {
			return dial(ctx, network, address)
		}
		end := time.Now().Add(grace)
		ctx, cancel := context.WithDeadline(ctx, end)
		defer cancel()
		conn, err := dial(ctx, network, address)
		if err == nil {
			_ = conn.SetDeadline(end) // fails only if conn is closed
		}
		return conn, err
	}
	config.BeforeClose = func(conn *pgx.Conn) {
		if beforeClose != nil {
			beforeClose(conn)
		}
		if conn.IsClosed() {
			conn.PgConn().Conn().Close()
		}
	}
}

// Borrow lends a connection to distlock check, which reads the server's settings. schema is quoted.
func (b *backend) Borrow(ctx context.Context) (conn *pgxpool.Conn, schema string, err error) {
	conn, err = b.db.acquire(ctx)
	return conn, b.db.schema, err
}

// acquire returns an idle connection, or a new one as soon as the pacer allows.
func (db *database) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	ctx = context.WithValue(ctx, connecting{}, true)
	for {
		switch conn, err := db.pool.Acquire(ctx); {
		case errors.Is(err, errPaced):
			time.Sleep(poolPoll)
		case err != nil:
			return nil, db.explain(err)
		case !stateOf(conn.Conn().PgConn()).pingDue || db.pingPatiently(ctx, conn):
			return conn, nil
		}
	}
}

// A connState is what the driver has learnt about a connection.
type connState struct {
	loggedIn    time.Time
	pingDue     bool // its new user has the patient place, and must call pingPatiently
	unconfirmed bool // its commit has stopped waiting for the synchronous standby; the server only warns of that
	direct      int  // requests that ran under the process ID of its login, which a pooler makes up
}

func stateOf(conn *pgconn.PgConn) *connState {
	s, ok := conn.CustomData()["distlock"].(*connState)
	if !ok {
		s = new(connState)
		conn.CustomData()["distlock"] = s
	}
	return s
}
