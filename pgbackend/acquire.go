package pgbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// This file gets a working connection for a request.
//
// A silent server may be dead or only slow, and no timeout can tell which. A short one makes a fleet drop the connections
// and logins that a slow server is about to serve, and a long one costs locks in a failover. So a request gives nothing up.
// It asks the pool that has served the last request, and then logs in at each host in turn. Each step begins when the one
// before has failed or used up its head start. The first connection wins, and any others stay in their pools.

const headStart = time.Second

// acquire returns a connection that has recently reached the primary.
func (db *database) acquire(ctx context.Context, req request) (*pgxpool.Conn, error) {
	latest, steps := db.latest.Load(), slices.Clone(db.hosts)
	if latest.conns() == 0 {
		return db.race(ctx, req, steps)
	}
	if latest.pool.Stat().IdleConns() == 0 { // then the first step is already a login
		steps = slices.DeleteFunc(steps, func(h *host) bool { return h == latest })
	}
	return db.race(ctx, req, slices.Insert(steps, 0, latest))
}

// race asks the hosts one after the other. It also takes a connection that another request releases meanwhile.
func (db *database) race(ctx context.Context, req request, steps []*host) (*pgxpool.Conn, error) {
	type result struct {
		step int
		conn *pgxpool.Conn
		err  error
	}
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop() // the pool finishes a login or a ping all the same
	results, released := make(chan result), db.toCalls
	if req.isRenewal() {
		released = db.toRenewals
	}
	start := func(req request, step int) {
		var freshSince time.Time
		if step > 0 {
			freshSince = time.Now()
		}
		conn, err := steps[step].acquire(running, req, freshSince)
		select {
		case results <- result{step, conn, err}:
		case <-running.Done():
			if err == nil {
				db.release(conn)
			}
		}
	}

	began := time.Now()
	var errs []error   // one for each step that has begun; nil until it has failed
	var pending []bool // whether it is running, for the first time or again
	for ctx.Err() == nil {
		if len(errs) < len(steps) && !slices.ContainsFunc(errs, endsSearch) {
			go start(req, len(errs))
			errs, pending = append(errs, nil), append(pending, true)
		} else if !slices.Contains(pending, true) {
			return nil, db.explain(errors.Join(errs...))
		}
		select {
		case conn := <-released:
			return conn, nil
		case r := <-results:
			if errs[r.step], pending[r.step] = r.err, false; r.err == nil {
				db.latest.Store(steps[r.step])
				for _, h := range steps[:r.step] {
					if h.scout != nil {
						h.scout.passOver(began)
					}
				}
				return r.conn, nil
			}
		case <-time.After(headStart):
			if !slices.Contains(errs, nil) { // each has failed once
				return nil, db.explain(errors.Join(errs...))
			}
			// A standby may have been promoted, or an earlier request may have left a connection.
			for step, h := range steps[:len(errs)] {
				retry := !pending[step] && !endsSearch(errs[step])
				if retry || h.pool.Stat().IdleConns() > 0 && len(errs) == len(steps) {
					pending[step] = true
					go start(req.paced(), step)
				}
			}
		case <-ctx.Done():
		}
	}
	if len(errs) < len(steps) && db.searching.TryLock() {
		go db.search()
	}
	if errors.Join(errs...) == nil {
		return nil, db.explain(ctx.Err())
	}
	for i, err := range errs {
		if err == nil {
			errs[i] = fmt.Errorf("%s: no answer: %w", steps[i].address, ctx.Err())
		}
	}
	return nil, db.explain(errors.Join(errs...))
}

// search goes through all steps for requests that have too little time for that. Otherwise they would never pass a silent host.
func (db *database) search() {
	defer db.searching.Unlock()
	ctx, cancel := context.WithTimeout(db.open, time.Duration(len(db.hosts)+1)*headStart)
	defer cancel()
	if conn, err := db.acquire(ctx, request{}.paced()); err == nil {
		db.release(conn)
	}
}

// endsSearch reports whether pgx would try no other host after err: the password, the database or a right is wrong.
func endsSearch(err error) bool { return hasCode(err, "28P01", "3D000", "42501") }

// release gives conn to a request that waits for a connection, or back to its pool.
func (db *database) release(conn *pgxpool.Conn) {
	switch c := conn.Conn().PgConn(); {
	case c.IsClosed() || c.IsBusy() || inTransaction(c):
		conn.Release() // closes it
	case offer(db.toRenewals, conn), offer(db.toCalls, conn):
	case time.Now().After(stateOf(c).retireAt) && (db.retires || stateOf(c).host != db.hosts[0]) && db.searching.TryLock():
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

// retire closes an old connection once there is another. pgx would close it first, and a full server would then give
// its place to somebody else. The search begins at the first host, so a Client returns to that.
func (db *database) retire(old *pgxpool.Conn) {
	defer db.searching.Unlock()
	defer db.release(old)
	stateOf(old.Conn().PgConn()).retireAt = time.Now().Add(time.Minute) // if this search fails

	ctx, cancel := context.WithTimeout(db.open, time.Duration(len(db.hosts)-1)*headStart+grace/4) // a slower login serves the next search
	defer cancel()
	if other, err := db.race(ctx, request{purpose: renewing}.paced(), db.hosts); err == nil { // it may need the last place
		db.release(other)
		_ = old.Conn().Close(ctx)
	}
}
