package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"log/slog"
	"net/http"
	"time"

	"example.com/distlock"
	"example.com/distlock/fence"
)

const (
	election = "example/leader" // the name of the lock
	interval = 5 * time.Second  // between batches

	// maxStall limits a batch and the pause after it. Only a batch that ignores its context reaches it.
	maxStall = maxTransaction + interval + 15*time.Second
)

// lead stands for election until ctx ends, and works while this replica leads.
func (s *service) lead(ctx context.Context) error {
	return distlock.Lead(ctx, s.client, election, s.processBatches, distlock.WithMetadata(s.self))
}

// processBatches works until ctx ends: at shutdown, or when the leadership is lost. If it fails,
// Lead logs the error and lets another replica try.
func (s *service) processBatches(ctx context.Context, lock *distlock.Lock) error {
	ledger := fence.SQL{Generation: s.generation}
	// WithFixedLease and lock.Renew could set this limit too. But on Redis and PostgreSQL that lease replaces
	// the TTL, so it decides how long a crash blocks the next leader.
	watchdog := time.AfterFunc(maxStall, func() { s.resign(lock) })
	defer watchdog.Stop()
	for tick := time.Tick(interval); ctx.Err() == nil; watchdog.Reset(maxStall) {
		var batch int64
		err := s.db.transact(ctx, func(ctx context.Context, tx *sql.Tx) (err error) {
			// A leader that was paused can get here before ctx ends. If its successor has begun,
			// the claim fails with fence.ErrStale.
			if err := ledger.Claim(ctx, tx, lock.Name(), lock.Token()); err != nil {
				return err
			}
			batch, err = s.batch(ctx, tx)
			return err
		})
		if err == nil {
			slog.Info("committed", "batch", batch)
		} else if ctx.Err() == nil { // an interrupted batch is no failure
			return err
		}
		select {
		case <-ctx.Done():
		case <-tick:
		}
	}
	return ctx.Err()
}

// resign takes the lock from this replica's hung work, for which the Client would renew it for ever.
// That is safe because the fence refuses the work's late writes.
func (s *service) resign(lock *distlock.Lock) {
	held := lock.Context(context.Background())
	for retry := time.Tick(time.Second); held.Err() == nil; {
		slog.Error("the leader hangs, and gives up its lock", "limit", maxStall)
		if err := s.client.ForceUnlock(held, lock.Name(), lock.Token()); err != nil {
			slog.Warn("cannot give up the lock", "error", err)
		}
		select {
		case <-held.Done():
		case <-retry:
		}
	}
}

// status is the answer to GET /leader. Leader is empty while nobody leads.
type status struct {
	Self   string         `json:"self"`
	Leader string         `json:"leader"`
	Token  distlock.Token `json:"token,omitzero"`
}

// serveLeader asks the lock server, so that all replicas give the same answer.
func (s *service) serveLeader(w http.ResponseWriter, r *http.Request) {
	info, err := s.client.Inspect(r.Context(), election)
	if err != nil {
		slog.Warn("cannot tell who leads", "error", err)
		http.Error(w, "cannot ask the lock server who leads", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(status{s.self, info.Metadata, info.Token}) // fails if the caller has gone
}
