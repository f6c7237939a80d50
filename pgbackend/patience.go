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
// in the pool, guarded by database.patient, goes on waiting in the background: for a ping, or for a new connection.

const (
	patientPing    = 5 * time.Second
	patientConnect = 20 * time.Second
)

// takeOverPings leaves the pool's ping of an idle connection to pingPatiently, if the patient place is free.
func (db *database) takeOverPings(config *pgxpool.Config) {
	if config.ShouldPing != nil || config.PrepareConn != nil || config.BeforeAcquire != nil { //nolint:staticcheck // users may still set it
		return // these hooks rely on the pool's own ping
	}
	config.ShouldPing = func(_ context.Context, p pgxpool.ShouldPingParams) bool {
		state, due := stateOf(p.Conn.PgConn()), p.IdleDuration > time.Second // the default of pgx
		state.pingDue = due && db.patient.TryLock()
		return due && !state.pingDue
	}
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
		db.patient.Unlock()
		if usual.Err() == nil {
			select {
			case answered <- struct{}{}:
				return
			case <-usual.Done():
			}
		}
		conn.Release()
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

// connectPatiently leaves a connection in the pool, if the patient place is free.
func (db *database) connectPatiently() {
	if !db.patient.TryLock() {
		return
	}
	go func() {
		defer db.patient.Unlock()
		if conn, err := db.acquire(context.WithValue(db.open, patiently{}, true)); err == nil {
			conn.Release()
		}
	}()
}
