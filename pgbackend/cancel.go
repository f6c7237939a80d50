package pgbackend

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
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
	delay, ended := graceFor(req, c.PgConn()), make(chan struct{})
	var err error
	go func() {
		defer close(ended)
		err = run(context.WithoutCancel(ctx))
	}()
	select {
	case <-ended:
	case <-ctx.Done():
		if !await(db.open, ended, delay) {
			db.abandoned.Go(func() { db.abandon(conn, ended) })
			return unknownOutcome{db.explain(ctx.Err())}
		}
	}
	if c.IsClosed() && stateOf(c.PgConn()).pooled { // the pooler's end may still be open
		db.abandoned.Go(func() { db.abandon(conn, ended) })
	} else {
		db.release(conn)
	}
	return err
}

// abandon cancels the request on conn, and then closes conn. It must not be used again: a late cancel could hit the next
// request, and its standby may have become the primary.
func (db *database) abandon(conn *pgxpool.Conn, ended <-chan struct{}) {
	c, closed := conn.Conn(), make(chan struct{})
	go func() {
		defer close(closed)
		db.cancelAndClose(c.PgConn(), ended)
	}()
	select {
	case <-closed:
		conn.Release()
	case <-time.After(grace):
		conn.Hijack() // a renewal may need its place in the pool
		<-closed
		db.config.BeforeClose(c)
		<-c.PgConn().CleanupDone()
	}
}

func (db *database) cancelAndClose(conn *pgconn.PgConn, ended <-chan struct{}) {
	lingering, leave := context.WithCancel(context.Background())
	defer leave()
	ctx, stop := context.WithTimeout(lingering, cancelTime)
	defer stop()
	context.AfterFunc(ctx, func() {
		conn.Conn().Close() // ends the request
		await(db.open, lingering.Done(), lingerTime)
		leave()
	})
	for pause := 100 * time.Millisecond; ctx.Err() == nil; pause *= 2 {
		_ = conn.CancelRequest(withHookArgs(lingering, hookArgs{})) // it dials; only the reply proves that it has worked
		if await(ctx, ended, pause) {
			break
		}
	}
	<-ended
	_ = conn.Close(ctx)
}

// await reports whether done is closed before d has passed and before ctx ends.
func await(ctx context.Context, done <-chan struct{}, d time.Duration) bool {
	select {
	case <-done:
		return true
	case <-time.After(d):
	case <-ctx.Done():
	}
	return false
}
