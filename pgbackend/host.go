package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/internal/core/task"
)

// A host is one server of the URL. Each has its own pool, so that a silent one cannot occupy the places of the others.
//
// A login costs the server a process, even if the client gives up. So while the pool is empty, and after a login has failed,
// calls log in one at a time. A failure is followed by a random pause. A renewal's first login waits for neither, since its
// locks may not have the time. This is no task.Shared: the pool runs the logins, often several at once, and each connection
// serves only one caller.
type host struct {
	db      *database
	address string
	pool    *pgxpool.Pool
	scout   *scout       // nil if there is nothing to compare
	pings   atomic.Int32 // that are running

	mu      sync.Mutex
	failed  *login    // the last to end, unless that has succeeded
	next    time.Time // when it is the next call's turn to log in
	patient bool      // a login has more time than usual
}

const (
	defaultTimeout     = 5 * time.Second // of a login and of a ping
	patientTimeout     = 20 * time.Second
	minPause, maxPause = 100 * time.Millisecond, 2 * time.Second
)

func newHost(db *database, address string, compares bool) (h *host, err error) {
	h = &host{db: db, address: address}
	config := *db.config
	config.BeforeConnect, config.ShouldPing = h.beforeConnect, h.checkIdle
	h.pool, err = pgxpool.NewWithConfig(context.Background(), &config)
	if err == nil && compares {
		h.scout, err = newScout(h)
	}
	return h, err
}

func (h *host) close() {
	h.pool.Close()
	if h.scout != nil {
		h.scout.pool.Close()
	}
}

func (h *host) conns() int32 {
	s := h.pool.Stat()
	return s.TotalConns() - s.ConstructingConns()
}

func (h *host) hasIdleConn() bool { return h.pool.Stat().IdleConns() > 0 }

// acquire returns a connection of the pool. A failed login is no error while others are in use: the server may be full.
// For freshSince, see hookArgs.
func (h *host) acquire(ctx context.Context, req request, freshSince time.Time) (*pgxpool.Conn, error) {
	for poll := 20 * time.Millisecond; ; poll = min(2*poll, minPause) {
		// The pool decides whether to ping or to log in, and then calls checkIdle or beforeConnect.
		conn, err := h.pool.Acquire(withHookArgs(ctx, &hookArgs{request: req, freshSince: freshSince}))
		if err == nil {
			return conn, nil
		}
		_, loginFailed := errors.AsType[*pgconn.ConnectError](err)
		renewalRefused := req.isRenewal() && ctx.Err() == nil // perhaps by a hook
		mayShare := (loginFailed || renewalRefused) && h.conns() > 0
		if !mayShare && !errors.Is(err, errPaused) {
			return nil, err
		}
		if !req.isPaced() {
			req = req.paced()
		}
		task.Sleep(ctx, poll)
	}
}

// checkIdle is the pool's ShouldPing. It sends the ping itself, so that closing the database can end it. It returns true
// only for a closed connection, which the pool then drops.
func (h *host) checkIdle(ctx context.Context, p pgxpool.ShouldPingParams) bool {
	if h.needsPing(ctx, p) {
		h.ping(p, hookArgsOf(ctx).freshSince)
	}
	return p.Conn.IsClosed() // a hook may have closed it too
}

func isStale(p pgxpool.ShouldPingParams) bool { return p.IdleDuration > time.Second } // as in pgx

func (h *host) needsPing(ctx context.Context, p pgxpool.ShouldPingParams) bool {
	// sparesPing goes first even with a hook, since it notices a connection that the pooler has closed.
	due := isStale(p) && !h.db.pooler.sparesPing(hookArgsOf(ctx).request, p.Conn.PgConn(), p.IdleDuration)
	if hook := h.db.config.ShouldPing; hook != nil {
		return hook(ctx, p)
	}
	return due
}

// ping closes an idle connection unless it answers.
func (h *host) ping(p pgxpool.ShouldPingParams, freshSince time.Time) {
	db, conn := h.db, p.Conn.PgConn()
	pings := h.pings.Add(1)
	defer h.pings.Add(-1)
	timeout := defaultTimeout
	if pings > db.config.MaxConns-2 { // a login and a renewal may need the last two places
		timeout = grace / 4
	}
	ctx, cancel := context.WithTimeout(db.open, cmp.Or(db.config.PingTimeout, timeout))
	defer cancel()

	// If one connection has died, the others of its age probably have too, and each would cost another head start.
	presumedDead := isStale(p) && pings > 1 && stateOf(conn).loggedIn.Before(freshSince)
	if presumedDead || conn.Ping(ctx) != nil {
		_ = conn.Close(ctx) // an error reply leaves it open
	}
}

var errPaused = errors.New("no login may begin now")

// beforeConnect prepares c, which is a copy for one login.
func (h *host) beforeConnect(ctx context.Context, c *pgx.ConnConfig) error {
	l, err := h.beginLogin(hookArgsOf(ctx).request)
	if err != nil {
		return err
	}
	if err := h.aim(ctx, c); err != nil {
		l.end(err)
		return err
	}
	if l.patient {
		c.ConnectTimeout = max(c.ConnectTimeout, patientTimeout)
	}
	tracer := multitracer.New()
	if c.Tracer != nil {
		tracer = multitracer.New(c.Tracer)
	}
	tracer.ConnectTracers = append(tracer.ConnectTracers, l)
	c.Tracer = tracer
	return nil
}

// aim removes the other hosts from c, and calls the user's hook.
func (h *host) aim(ctx context.Context, c *pgx.ConnConfig) error {
	own := slices.DeleteFunc(targetsOf(c), func(t *pgconn.FallbackConfig) bool { return targetAddress(t) != h.address })
	c.Host, c.Port, c.TLSConfig, c.Fallbacks = own[0].Host, own[0].Port, own[0].TLSConfig, own[1:]
	if hook := h.db.config.BeforeConnect; hook != nil {
		return hook(ctx, c)
	}
	return nil
}

// beginLogin returns a login if one may begin.
func (h *host) beginLogin(req request) (*login, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.checkTurn(req); err != nil {
		return nil, err
	}
	l := &login{host: h, began: time.Now()}
	h.next = l.began.Add(defaultTimeout) // a login that hangs for longer holds up no other
	if h.needsPatience() && !h.patient {
		l.patient, h.patient = true, true
	}
	return l, nil
}

// checkTurn returns nil if req may log in now. A login that fails answers all calls that were waiting when it began.
// The caller holds h.mu.
func (h *host) checkTurn(req request) error {
	if !req.isPaced() {
		return nil
	}
	if h.failed != nil && !h.failed.began.Before(req.pacedSince) {
		return h.failed.err
	}
	oneAtATime := h.failed != nil || h.conns() == 0
	if oneAtATime && time.Now().Before(h.next) {
		return errPaused
	}
	pool := h.pool.Stat()
	takesLastPlace := pool.TotalConns() == pool.MaxConns() // the pool counts this login already
	if takesLastPlace && !req.isRenewal() {
		return errPaused
	}
	return nil
}

// needsPatience reports whether a login should get more time. A server that a fleet keeps busy should finish one login
// for each Client, and no more. So one at a time is patient, if the pool is empty or the usual timeout was too short.
// The caller holds h.mu.
func (h *host) needsPatience() bool {
	if h.conns() == 0 && !h.db.userTimeout {
		return true
	}
	timedOut := h.failed != nil && errors.Is(h.failed.err, context.DeadlineExceeded)
	return timedOut && h.pings.Load() == 0
}

// wasFull reports whether the last login has met a limit of connections, and was recent.
func (h *host) wasFull() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failed != nil && serverFull(h.failed.err) && time.Since(h.failed.began) < 10*time.Second
}

// A login is a pgx.ConnectTracer, since only a tracer learns the result after the caller has left.
type login struct {
	host    *host
	began   time.Time
	patient bool
	err     error
}

func (l *login) end(err error) {
	h := l.host
	pause := rand.N(min(minPause+time.Since(l.began), maxPause)) // a busy server gets a longer rest
	if serverFull(err) && h.conns() > 0 {
		pause += maxPause // the application needs a free place more than this pool does
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if l.patient {
		h.patient = false
	}
	if err == nil {
		h.failed, h.next = nil, time.Time{}
		return
	}
	l.err = err
	h.failed, h.next = l, time.Now().Add(pause)
}

func (*login) TraceConnectStart(ctx context.Context, _ pgx.TraceConnectStartData) context.Context {
	return ctx
}

func (l *login) TraceConnectEnd(_ context.Context, end pgx.TraceConnectEndData) {
	l.end(end.Err)
	if end.Err == nil {
		l.host.loggedIn(end.Conn.PgConn())
	}
}

// loggedIn records a new connection to the primary.
func (h *host) loggedIn(conn *pgconn.PgConn) {
	db, state := h.db, stateOf(conn)
	life := cmp.Or(max(db.config.MaxConnLifetime, 0), lifetime)
	state.host = h
	state.loggedIn = time.Now()
	state.retireAt = state.loggedIn.Add(life - rand.N(life/10+1))
	if isRemote(conn.Conn()) {
		db.remote.Store(true)
	}
	if db.latest.Load().conns() == 0 { // the request may have left
		db.latest.Store(h)
	}
	if h.scout != nil {
		h.scout.pool.Reset()
	}
}
