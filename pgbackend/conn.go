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

	"example.com/distlock/internal/core/quarantine"
)

// A database sends statements. It knows nothing of locks.
type database struct {
	config    *pgxpool.Config
	hosts     []*host              // in the order of the URL
	latest    atomic.Pointer[host] // has served the last request
	addresses string               // for errors
	slots     chan struct{}        // one fewer than a pool has connections
	pooler    pooler

	schema      string // quoted
	namesSchema bool   // the user has chosen it

	quarantine quarantine.Policy
	timelines  timelines
	remote     atomic.Bool // a host or a connection is not on loopback

	toRenewals, toCalls chan *pgxpool.Conn // see release

	searching sync.Mutex // see trySearch

	wasReady atomic.Bool // Check has found the tables

	mayPrepare  bool   // the user's config allows it
	userTimeout bool   // it sets the timeout of a login
	resetSQL    string // for a pooler's session
	retires     bool   // old connections are left to retire, not to the pool

	open      context.Context // until close
	stop      context.CancelFunc
	abandoned sync.WaitGroup // requests that are being canceled
}

// newDatabase changes config.
func newDatabase(config *pgxpool.Config, o settings) (*database, error) {
	c, addresses := config.ConnConfig, addressesOf(config.ConnConfig)
	db := &database{config: config, addresses: strings.Join(addresses, ","), slots: make(chan struct{}, o.MaxConns-1), quarantine: o.quarantine}
	db.schema, db.namesSchema = quote(cmp.Or(o.Schema, "public")), o.Schema != ""
	db.timelines.patience = o.quarantine.AfterPromotion()
	db.remote.Store(namesRemoteHost(c))
	if o.ambiguousURL {
		db.addresses = hiddenHosts
	}
	db.mayPrepare = c.DefaultQueryExecMode == pgx.QueryExecModeCacheStatement
	preparesConns := config.PrepareConn != nil || config.BeforeAcquire != nil //nolint:staticcheck // users may still set it
	if db.resetSQL = resetSQL; config.AfterConnect == nil && !preparesConns { // a hook may set the role on purpose
		db.resetSQL += resetRoleSQL
	}
	// A lifetime stays the pool's business if the user has chosen it, or if the credentials may end with it.
	if config.MaxConnLifetime == lifetime && !o.loginHook && !strings.Contains(config.ConnString(), "pool_max_conn_lifetime") {
		db.retires, config.MaxConnLifetime = true, 0
	}
	db.toRenewals = make(chan *pgxpool.Conn)
	if db.retires && config.AfterRelease == nil && !preparesConns { // calls could keep a connection from the pool for ever
		db.toCalls = make(chan *pgxpool.Conn)
	}
	config.MaxConns, config.MinConns, config.MinIdleConns = o.MaxConns, 0, 0
	if db.userTimeout = c.ConnectTimeout != 0; !db.userTimeout && len(addresses) > 1 {
		c.ConnectTimeout = 2 * time.Second // in a failover, all logins of a fleet meet at one server
	}
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, defaultTimeout)
	c.DefaultQueryExecMode = pgx.QueryExecModeExec // prepares nothing by itself
	c.RuntimeParams["application_name"] = cmp.Or(c.RuntimeParams["application_name"], "distlock")
	c.ValidateConnect = db.requirePrimary
	c.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &graceHandler{conn: conn.Conn(), open: db.open}
	}
	c.OnNotice = func(conn *pgconn.PgConn, n *pgconn.Notice) {
		if n.Routine == "SyncRepWaitForLSN" { // the message may be translated
			stateOf(conn).unconfirmed = true
		}
	}
	db.closeBrokenSoon(config)
	db.open, db.stop = context.WithCancel(context.Background())
	for _, address := range addresses {
		h, err := newHost(db, address, len(addresses) > 1 && o.quarantine.Length > 0)
		if err != nil {
			db.close()
			return nil, err
		}
		db.hosts = append(db.hosts, h)
	}
	db.latest.Store(db.hosts[0])
	return db, nil
}

// close waits for the requests that are running.
func (db *database) close() {
	db.stop()
	for _, h := range db.hosts {
		h.close()
	}
	db.abandoned.Wait()
}

// targetsOf returns what pgx would try in turn: each host with TLS, without it, or both.
func targetsOf(c *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

func targetAddress(t *pgconn.FallbackConfig) string {
	_, address := pgconn.NetworkAddress(t.Host, t.Port)
	return address
}

func addressesOf(c *pgx.ConnConfig) (addresses []string) {
	for _, t := range targetsOf(c) {
		addresses = append(addresses, targetAddress(t))
	}
	return slices.Compact(addresses)
}

// Borrow lends a connection to distlock check, which reads the server's settings. schema is quoted.
func (b *backend) Borrow(ctx context.Context) (conn *pgxpool.Conn, schema string, err error) {
	conn, err = b.db.acquire(ctx, request{})
	return conn, b.db.schema, err
}

// A connState is what the driver has learnt about a connection.
type connState struct {
	host        *host
	started     int64 // of the server that has last answered on it
	loggedIn    time.Time
	retireAt    time.Time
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
