package pgbackend

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// This file shares out the connections. The server may have no more to give, so renewals go first on those that exist.

// connecting is the key of a context with which the driver itself dials. The cancel that pgx sends unasked lacks it.
type connecting struct{}

// acquire returns an idle connection, or a new one as soon as the pacer allows. If the server is full, it waits for one
// that is in use.
func (db *database) acquire(ctx context.Context) (*pgxpool.Conn, error) {
	ctx = context.WithValue(ctx, connecting{}, true)
	for {
		switch conn, err := db.pool.Acquire(ctx); {
		case errors.Is(err, errPaced), isPaced(ctx) && db.mustShare(err):
			select {
			case conn := <-db.toCalls:
				return conn, nil
			case <-time.After(poolPoll):
			}
		case db.mustShare(err):
			return db.acquire(paced(ctx))
		case err != nil:
			return nil, db.explain(err)
		case !stateOf(conn.Conn().PgConn()).pingDue || db.pingPatiently(ctx, conn):
			return conn, nil
		}
	}
}

// mustShare reports whether err says that the pool cannot grow beyond the connections that it has.
func (db *database) mustShare(err error) bool { return err != nil && serverFull(err) && db.conns() > 0 }

func (db *database) conns() int32 {
	s := db.pool.Stat()
	return s.TotalConns() - s.ConstructingConns()
}

// renewal is the key of the context of a renewal.
type renewal struct{}

func isRenewal(ctx context.Context) bool { return ctx.Value(renewal{}) != nil }

// acquireFirst is like acquire, but takes the connection of another request if that ends sooner.
func (db *database) acquireFirst(ctx context.Context) (*pgxpool.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // the pool finishes a login or a ping all the same
	acquired, failed, served := make(chan *pgxpool.Conn), make(chan error, 1), make(chan struct{})
	defer close(served)
	go func() {
		conn, err := db.acquire(ctx)
		if err != nil {
			if db.conns() > 0 { // one of them may still work, and be released in a moment
				select {
				case <-time.After(grace / 4):
				case <-ctx.Done():
				}
			}
			failed <- err
			return
		}
		select {
		case acquired <- conn:
		case <-served:
			db.release(conn)
		}
	}()
	select {
	case conn := <-acquired:
		return conn, nil
	case conn := <-db.toRenewals:
		return conn, nil
	case err := <-failed:
		return nil, err
	}
}

// takeOverReleases lets release bypass the pool as far as config allows. A lifetime stays the pool's business if the user
// has chosen it, or if the credentials may end with it.
func (db *database) takeOverReleases(config *pgxpool.Config, loginHook bool) {
	db.toRenewals = make(chan *pgxpool.Conn)
	if config.MaxConnLifetime != lifetime || loginHook || strings.Contains(config.ConnString(), "pool_max_conn_lifetime") {
		return
	}
	db.retires, config.MaxConnLifetime = true, 0
	if config.AfterRelease == nil && !preparesConns(config) { // calls could keep a connection from these hooks for ever
		db.toCalls = make(chan *pgxpool.Conn)
	}
}

// release gives conn to a request that waits for a new connection, or back to the pool.
func (db *database) release(conn *pgxpool.Conn) {
	switch c := conn.Conn().PgConn(); {
	case c.IsClosed() || c.IsBusy() || inTransaction(c):
		conn.Release() // closes it
	case offer(db.toRenewals, conn), offer(db.toCalls, conn):
	case db.retires && time.Now().After(stateOf(c).retireAt) && db.retiring.TryLock():
		go db.retire(conn)
	default:
		conn.Release()
	}
}

func offer(waiters chan<- *pgxpool.Conn, conn *pgxpool.Conn) (taken bool) {
	select {
	case waiters <- conn:
		return true
	default:
		return false
	}
}

// lifetime is pgx's default for the age at which a connection is replaced.
const lifetime = time.Hour

// retire closes an old connection once the pool has another. pgx would close it first, and a full server would then give
// its place to somebody else.
func (db *database) retire(old *pgxpool.Conn) {
	defer db.retiring.Unlock()
	defer db.release(old)
	stateOf(old.Conn().PgConn()).retireAt = time.Now().Add(time.Minute) // if this attempt fails
	if db.full.within(time.Minute) {
		return
	}
	ctx, cancel := context.WithTimeout(db.open, grace/4) // a slower login serves the next attempt
	defer cancel()
	if other, err := db.acquire(paced(ctx)); err == nil {
		db.release(other)
		_ = old.Conn().Close(ctx)
	}
}
