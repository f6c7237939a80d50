package pgbackend

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// This file keeps short timeouts from overwhelming a server that is only slow.
//
// Requests must leave a silent server soon, since it may be dead. But after a mere pause, a whole fleet would then log
// in again. If that takes longer than the timeout, all attempts fail, and their retries keep it that way. So one place
// in the pool goes on waiting in the background: for a ping, or for a new connection.

const (
	patientPing    = 5 * time.Second
	patientConnect = 20 * time.Second
)

// claimPatience reports whether the caller may have the patient place. A pool of two has none to spare. The caller must
// also take a slot, so that renewals keep their own connection.
func (db *database) claimPatience() bool { return cap(db.slots) > 1 && db.patient.TryLock() }

// takePatientPlace takes the place and its slot, if both are free.
func (db *database) takePatientPlace() bool {
	if !db.claimPatience() {
		return false
	}
	select {
	case db.slots <- struct{}{}:
		return true
	default:
		db.patient.Unlock()
		return false
	}
}

func (db *database) leavePatientPlace() {
	<-db.slots
	db.patient.Unlock()
}

// takeOverPings leaves the pool's ping of an idle connection to pingPatiently, if the patient place is free.
func (db *database) takeOverPings(config *pgxpool.Config) {
	if config.ShouldPing != nil {
		return
	}
	hooked := preparesConns(config) // such a hook runs before pingPatiently could, and relies on the pool's own ping
	config.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool {
		// A second is the default of pgx. But the pool counts a slow login as idle time.
		conn := p.Conn.PgConn()
		state := stateOf(conn)
		due := min(p.IdleDuration, time.Since(state.loggedIn)) > time.Second
		if due && state.pooled && db.pooler.vouchesFor(conn, p.IdleDuration) {
			due = !isQuiet(conn)
		}
		if conn.IsClosed() { // isQuiet or a hook may have found that out
			return true
		}
		state.pingDue = due && !hooked && db.takePatientPlace()
		return due && !state.pingDue
	}
}

func preparesConns(config *pgxpool.Config) bool {
	return config.PrepareConn != nil || config.BeforeAcquire != nil //nolint:staticcheck // users may still set it
}

// pingPatiently reports whether conn answers within the usual time. If not, conn no longer belongs to the caller.
func (db *database) pingPatiently(ctx context.Context, conn *pgxpool.Conn) bool {
	usual, cancel := context.WithTimeout(ctx, db.pingTimeout+grace)
	defer cancel()
	answered := make(chan struct{})
	go func() {
		ctx, stop := context.WithTimeout(db.open, max(db.pingTimeout, patientPing))
		defer stop()
		if conn.Ping(ctx) != nil {
			_ = conn.Conn().Close(ctx) // an error reply leaves it open
			cancel()
		}
		db.leavePatientPlace()
		if usual.Err() == nil {
			select {
			case answered <- struct{}{}:
				return
			case <-usual.Done():
			}
		}
		db.release(conn)
	}()
	select {
	case <-answered:
		return true
	case <-usual.Done():
		return false
	}
}

// patiently is the context key of an attempt to connect that has the patient place.
type patiently struct{}

func isPatient(ctx context.Context) bool { return ctx.Value(patiently{}) != nil }

// connectPatiently leaves a connection in the pool, if none is idle and the patient place is free.
func (db *database) connectPatiently() {
	if !db.claimPatience() {
		return
	}
	go func() {
		db.slots <- struct{}{} // each request has a time limit
		defer db.leavePatientPlace()
		if db.pool.Stat().IdleConns() > 0 {
			return
		}
		if conn, err := db.acquire(context.WithValue(db.open, patiently{}, true)); err == nil {
			db.release(conn)
		}
	}()
}
