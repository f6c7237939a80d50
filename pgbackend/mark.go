package pgbackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

// markedSQL also looks for this grant. A former primary that lacks it may lack the mark too.
var markedSQL = `
	WITH granted AS (SELECT FROM public.distlock_locks WHERE prefix = $1 AND name = $2 AND number = $3),
	` + confirmIf("NOT EXISTS (SELECT FROM granted)") + `
	SELECT EXISTS (SELECT FROM public.distlock_marks WHERE prefix = $1 AND name = $2 AND expires > clock_timestamp()),
		EXISTS (SELECT FROM granted)`

func (l *lock) Marked(ctx context.Context) (bool, error) {
	reply, err := queryRow[struct{ Marked, Granted bool }](ctx, l.b.db, markedSQL, l.b.prefix, l.name, l.number)
	if err == nil && !reply.Marked && !reply.Granted {
		return false, driver.ErrNotHeld
	}
	return reply.Marked, err
}

// markSQL locks the lock's row. So the next owner gets it only after the commit, and sees the mark.
var markSQL = `
	WITH marked AS (
		INSERT INTO public.distlock_marks (prefix, name, metadata, expires)
		SELECT prefix, name, metadata, clock_timestamp() + $4::interval FROM public.distlock_locks
		WHERE prefix = $1 AND name = $2 AND owner = $3 AND expires > clock_timestamp() FOR UPDATE
		ON CONFLICT (prefix, name) DO UPDATE SET metadata = excluded.metadata, expires = excluded.expires
		RETURNING true
	), ` + confirmIf("NOT EXISTS (SELECT FROM marked)") + `
	SELECT EXISTS (SELECT FROM marked)`

func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	marked, err := queryRow[yes](ctx, l.b.db, markSQL, l.b.prefix, l.name, l.owner, keep)
	if err == nil && !marked.Yes {
		return driver.ErrNotHeld
	}
	return err
}
