package pgbackend

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// sweepSQL deletes a batch of the expired locks and marks of all prefixes, and lets buckets forget the owners that were
// aborted long ago. It reports whether more may be left. Unlike the clock, now() can use an index, and being early is safe here.
const sweepSQL = `
	WITH locks AS (
		DELETE FROM public.distlock_locks WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM public.distlock_locks WHERE expires < now() LIMIT 1000 FOR UPDATE SKIP LOCKED))
		RETURNING true
	), marks AS (
		DELETE FROM public.distlock_marks WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM public.distlock_marks WHERE expires < now() ORDER BY expires LIMIT 1000 FOR UPDATE SKIP LOCKED))
		RETURNING true
	), buckets AS (
		UPDATE public.distlock_buckets SET aborted = '{}', aborted_at = NULL WHERE bucket = ANY (ARRAY(
			SELECT bucket FROM public.distlock_buckets WHERE aborted_at < now() - interval '1 hour' FOR UPDATE SKIP LOCKED))
	)
	SELECT (SELECT count(*) FROM locks) = 1000 OR (SELECT count(*) FROM marks) = 1000`

// sweeps says when a driver sweeps: after its first release, and then at most once a minute unless rows are left.
// So a client that only lives for one job does its share, and an idle one sends nothing.
type sweeps struct {
	running sync.Mutex // guards next; Close locks it for good
	next    time.Time
}

func (b *backend) sweepIfDue() {
	s := &b.sweeps
	if !s.running.TryLock() {
		return
	}
	if time.Now().Before(s.next) {
		s.running.Unlock()
		return
	}
	go func() {
		defer s.running.Unlock()
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second) // Close waits for it
		defer cancel()
		more, err := queryRow[yes](ctx, b.db, sweepSQL)
		if err != nil {
			b.warn(fmt.Errorf("cannot delete expired rows: %w", err))
		}
		if !more.Yes {
			s.next = time.Now().Add(time.Minute)
		}
	}()
}
