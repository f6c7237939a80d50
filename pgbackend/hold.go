package pgbackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

// extendSQL also writes a row that seems to have expired. So it waits for another extension that is not yet committed,
// and does not deny a hold that goes on.
var extendSQL = `
	WITH found AS (
		UPDATE public.distlock_locks
		SET expires = CASE WHEN expires > clock_timestamp() THEN greatest(expires, clock_timestamp() + $4::interval) ELSE expires END
		WHERE prefix = $1 AND name = $2 AND number = $3
		RETURNING expires > clock_timestamp() AS held
	), ` + confirmIf("NOT EXISTS (SELECT FROM found)") + `
	SELECT EXISTS (SELECT FROM found WHERE held)`

func (b *backend) Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error {
	held, err := queryRow[yes](ctx, b.db, extendSQL, b.prefix, []byte(name), number, ttl)
	if err == nil && !held.Yes {
		return driver.ErrNotHeld
	}
	return err
}
