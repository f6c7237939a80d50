package pgbackend

import (
	"context"
	"fmt"
	"time"

	"example.com/distlock/internal/core/task"
)

// sweepSQL deletes a batch of the expired locks and marks of all prefixes, and lets buckets forget the owners that were
// aborted long ago. It reports whether more may be left. Unlike the clock, now() can use an index, and being early is safe here.
//
// A lock stays for as long as maxAge can be, so that its next grant still goes through checkTakeover.
const sweepSQL = `
	WITH locks AS (
		DELETE FROM public.distlock_locks WHERE ctid = ANY (ARRAY(
			SELECT ctid FROM public.distlock_locks WHERE expires < now() - interval '10 s' LIMIT 1000 FOR UPDATE SKIP LOCKED))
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

// sweepIfDue sweeps at its first call, and then once a minute unless rows are left, which it reports. Releases and
// grants lead to it. So a client that only lives for one job does its share, and an idle one sends nothing.
func (b *backend) sweepIfDue(ctx context.Context) (rowsLeft bool) {
	now, due := time.Now().Unix(), b.nextSweep.Load()
	if now < due {
		return false
	}
	claimed := b.nextSweep.CompareAndSwap(due, now+60)
	if !claimed {
		return false
	}
	brief, cancel := context.WithTimeout(ctx, 2*time.Second) // Unlock may be waiting
	defer cancel()
	more, err := queryRow[yes](brief, b.db, sweepSQL)
	switch {
	case more.Yes:
		b.nextSweep.Store(0)
	case err != nil && ctx.Err() == nil:
		b.warn(fmt.Errorf("cannot delete expired rows: %w", err))
	}
	return more.Yes
}

// sweepSoon follows each grant, since the lock may never be released: its holder may detach it, or crash.
//
// The sweep reads the whole table, so it runs in the background. It first waits for a second, or until Close. Otherwise
// a short job would need a second connection for its next request.
func (b *backend) sweepSoon() {
	isDue := time.Now().Unix() >= b.nextSweep.Load()
	if isDue && b.closing.Err() == nil {
		b.sweeps.Join(b.closing, b.sweepAll)
	}
}

func (b *backend) sweepAll() (struct{}, error) {
	task.Sleep(b.closing, time.Second)
	for rowsLeft := true; rowsLeft; {
		rowsLeft = b.sweepIfDue(b.db.open)
	}
	return struct{}{}, nil
}

// endSweeps lets a pending sweep run now, and interrupts it after a second, or half the time that ctx has left.
func (b *backend) endSweeps(ctx context.Context) {
	b.beginClose()
	patience := time.Second
	if end, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(end)/2)
	}
	interrupt := time.AfterFunc(patience, b.db.stop)
	defer interrupt.Stop()
	noSweep := func() (struct{}, error) { return struct{}{}, nil }
	<-b.sweeps.Join(ctx, noSweep).Done()
}
