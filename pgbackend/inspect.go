package pgbackend

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
)

var _ optional.BatchReader = (*backend)(nil)

// A lockState describes the holder of a lock, if there is one, and its queue.
type lockState struct {
	Number   uint64
	Metadata []byte
	Acquired pgtype.Timestamptz
	Seconds  pgtype.Float8 // until the lock expires
	Waiters  int
}

func (s lockState) info() driver.Info {
	info := driver.Info{Number: s.Number, Metadata: string(s.Metadata), Requested: s.Acquired.Time, Waiters: s.Waiters}
	if s.Seconds.Valid { // the server's clock may show another time than the caller's
		info.Expires = time.Now().Add(time.Duration(s.Seconds.Float64 * float64(time.Second)))
	}
	return info
}

// inspectSQL also counts the waiters between two holders.
const inspectSQL = `
	SELECT coalesce(number, 0), metadata, acquired, ` + secondsLeftSQL + `, (SELECT count(*) ` + fromPlacesSQL + ` AND expires > now())
	FROM (SELECT) one LEFT JOIN public.distlock_locks ON prefix = $1 AND name = $2 AND expires > clock_timestamp()`

// Inspect waits for no standby, so that operators can use it while one is away.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	s, err := queryRow[lockState](ctx, b.db, inspectSQL, b.prefix, []byte(name))
	return s.info(), err
}

// numbersSQL returns a row for each name: the number of its holder, or 0. Unlike a join, the subquery never reads other locks.
const numbersSQL = `
	SELECT coalesce((SELECT number FROM public.distlock_locks WHERE prefix = $1 AND name = wanted AND expires > clock_timestamp()), 0)
	FROM unnest($2::bytea[]) WITH ORDINALITY AS names (wanted, place) ORDER BY place`

// ReadAll implements optional.BatchReader. Held locks depend on it, so it goes first, as a renewal does.
func (b *backend) ReadAll(ctx context.Context, names []string) []optional.Reading {
	wanted := make([][]byte, len(names))
	for i, name := range names {
		wanted[i] = []byte(name)
	}
	holders, err := queryFirst[struct{ Number uint64 }](ctx, b.db, numbersSQL, b.prefix, wanted)
	if err == nil && len(holders) != len(names) {
		err = fmt.Errorf("unexpected reply: %d rows for %d locks", len(holders), len(names))
	}
	if err != nil {
		return slices.Repeat([]optional.Reading{{Err: err}}, len(names))
	}
	readings := make([]optional.Reading, len(names))
	for i, h := range holders {
		if h.Number != 0 {
			readings[i].Numbers = []uint64{h.Number}
		}
	}
	return readings
}

var ownerSQL = "WITH " + confirmIf("true") + `
	SELECT owner, number FROM public.distlock_locks WHERE prefix = $1 AND name = $2 AND expires > clock_timestamp()`

// Remove releases the lock in the name of its owner, of whom any request may still arrive.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	type holder struct {
		Owner  string
		Number uint64
	}
	holders, err := query[holder](ctx, b.db, ownerSQL, b.prefix, []byte(name))
	switch {
	case err != nil:
		return err
	case len(holders) == 0 || holders[0].Number != number:
		return driver.ErrNotHeld
	}
	l := lock{b: b, name: []byte(name), owner: holders[0].Owner, mayArrive: true}
	return l.Release(ctx)
}
