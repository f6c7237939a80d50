package pgbackend

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/internal/core/task"
)

// A commit that waits for an absent standby ignores all timeouts, and does not notice that its client has gone. Only a
// cancel frees its process. pgx sends one when a connection breaks, but the server drops a cancel that arrives between two
// messages, and a pooler drops it if the connection is closed. So where commits wait for a standby, the driver keeps the
// connection of an abandoned request open, and cancels until the reply comes.

const (
	// cancelTime is how long the driver tries that. It is short, since the request keeps a place in a pooler's pool, which
	// the next primary may need.
	cancelTime = 4 * time.Second

	// lingerTime is how much longer a cancel may wait for its answer. Leaving crashes PgBouncer 1.18 and 1.19.0.
	lingerTime = 10 * time.Second
)

// use calls run, which sends a request on conn, and releases conn. If use returns an error, run may still be running.
//
// run must pass sending to the call of pgx that may commit. It decides when the end of ctx breaks the connection.
func (db *database) use(ctx context.Context, req request, conn *pgxpool.Conn, run func(sending context.Context) error) error {
	c := conn.Conn()
	if !db.pooler.synchronous.Load() {
		defer db.release(conn)
		return run(withGrace(ctx, req, c.PgConn()))
	}
	delay := graceFor(req, c.PgConn())
	call := task.Start(func() (struct{}, error) { return struct{}{}, run(context.WithoutCancel(ctx)) })
	if !db.endsInGrace(ctx, call, delay) {
		db.abandoned.Go(func() { db.abandon(conn, call.Done()) })
		return unknownOutcome{db.explain(ctx.Err())}
	}
	if c.IsClosed() && stateOf(c.PgConn()).pooled { // the pooler's end may still be open
		db.abandoned.Go(func() { db.abandon(conn, call.Done()) })
	} else {
		db.release(conn)
	}
	return call.Err()
}

// endsInGrace waits for call until delay after the end of ctx. Closing the database cuts that delay short.
func (db *database) endsInGrace(ctx context.Context, call *task.Call[struct{}], delay time.Duration) bool {
	select {
	case <-call.Done():
		return true
	case <-ctx.Done():
	}
	select {
	case <-call.Done():
		return true
	case <-time.After(delay):
	case <-db.open.Done():
	}
	return false
}

// abandon cancels the request on conn, and then closes conn. It must not be used again: a late cancel could hit the next
// request, and its standby may have become the primary.
func (db *database) abandon(conn *pgxpool.Conn, ended <-chan struct{}) {
	c := conn.Conn()
	closing := task.Start(func() (struct{}, error) { return struct{}{}, db.cancelAndClose(c.PgConn(), ended) })
	select {
	case <-closing.Done():
		conn.Release()
	case <-time.After(grace):
		conn.Hijack() // a renewal may need its place in the pool
		<-closing.Done()
		db.config.BeforeClose(c)
		<-c.PgConn().CleanupDone()
	}
}

// cancelAndClose sends cancels until the request has ended, but for no longer than cancelTime.
func (db *database) cancelAndClose(conn *pgconn.PgConn, ended <-chan struct{}) error {
	lingering, leave := context.WithCancel(context.Background())
	defer leave()
	trying, stop := context.WithTimeout(lingering, cancelTime)
	defer stop()
	context.AfterFunc(trying, func() {
		conn.Conn().Close() // ends the request
		forget := context.AfterFunc(db.open, leave)
		defer forget()
		task.Sleep(lingering, lingerTime)
		leave()
	})
	for pause := 100 * time.Millisecond; trying.Err() == nil; pause *= 2 {
		_ = conn.CancelRequest(withHookArgs(lingering, new(hookArgs))) // it dials; only the reply proves that it has worked
		select {
		case <-ended:
			return conn.Close(trying)
		case <-time.After(pause):
		case <-trying.Done():
		}
	}
	<-ended
	return conn.Close(trying)
}
