package pgbackend

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// This file gets a working connection for a request, and takes it back.

// acquire returns a connection that has recently reached the primary. It asks the pool that has served the last request,
// and then logs in at each host in turn.
func (db *database) acquire(ctx context.Context, req request) (*pgxpool.Conn, error) {
	latest := db.latest.Load()
	if latest.conns() == 0 {
		return db.race(ctx, req, db.hosts)
	}
	startsWithLogin := !latest.hasIdleConn() // then a second step at that host would add nothing
	hosts := []*host{latest}
	for _, h := range db.hosts {
		if h != latest || !startsWithLogin {
			hosts = append(hosts, h)
		}
	}
	return db.race(ctx, req, hosts)
}

// searchInBackground goes through all steps for requests that have too little time for that. Otherwise they would never
// pass a silent host.
func (db *database) searchInBackground() {
	db.trySearch(func() {
		ctx, cancel := context.WithTimeout(db.open, time.Duration(len(db.hosts)+1)*headStart)
		defer cancel()
		if conn, err := db.acquire(ctx, request{}.paced()); err == nil {
			db.release(conn)
		}
	})
}

// trySearch runs search in a goroutine, unless another is running. Nobody waits for its result.
func (db *database) trySearch(search func()) (begun bool) {
	begun = db.searching.TryLock()
	if begun {
		go func() {
			defer db.searching.Unlock()
			search()
		}()
	}
	return begun
}

// release gives conn to a request that waits for a connection, or back to its pool.
func (db *database) release(conn *pgxpool.Conn) {
	c := conn.Conn().PgConn()
	if c.IsClosed() || c.IsBusy() || inTransaction(c) {
		conn.Release() // closes it
		return
	}
	taken := offer(db.toRenewals, conn) || offer(db.toCalls, conn)
	if !taken && db.shouldRetire(c) {
		taken = db.trySearch(func() { db.retire(conn) })
	}
	if !taken {
		conn.Release()
	}
}

// releasedFor returns the channel on which release offers connections to req.
func (db *database) releasedFor(req request) <-chan *pgxpool.Conn {
	if req.isRenewal() {
		return db.toRenewals
	}
	return db.toCalls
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

// shouldRetire reports whether conn is old, and the driver must replace it. Where that is the pool's business, the driver
// still does it at a later host, since the pool would stay there.
func (db *database) shouldRetire(conn *pgconn.PgConn) bool {
	state := stateOf(conn)
	return time.Now().After(state.retireAt) && (db.retires || state.host != db.hosts[0])
}

// retire closes an old connection once there is another. pgx would close it first, and a full server would then give
// its place to somebody else. The search begins at the first host, so a Client returns to that.
func (db *database) retire(old *pgxpool.Conn) {
	defer db.release(old)
	stateOf(old.Conn().PgConn()).retireAt = time.Now().Add(time.Minute) // if this search fails

	ctx, cancel := context.WithTimeout(db.open, time.Duration(len(db.hosts)-1)*headStart+grace/4) // a slower login serves the next search
	defer cancel()
	req := request{purpose: renewing}.paced() // it may need the last place
	if other, err := db.race(ctx, req, db.hosts); err == nil {
		db.release(other)
		_ = old.Conn().Close(ctx)
	}
}
