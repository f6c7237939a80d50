package pgbackend

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

// A holder is a row of distlock_locks.
type holder struct {
	Name     []byte
	Owner    string
	Number   uint64
	Metadata []byte
	Acquired time.Time
	Waiters  int
}

const holdersSQL = `
	SELECT name, owner, number, metadata, acquired, (
		SELECT count(*) FROM public.distlock_locks place WHERE place.prefix = $1 AND place.expires > now()
			AND place.name > E'\\xff' || l.name || E'\\xff' AND place.name < E'\\xff' || l.name || E'\\xffff')
	FROM public.distlock_locks l
	WHERE prefix = $1 AND expires > clock_timestamp() AND `

func (h holder) info() driver.Info {
	return driver.Info{Number: h.Number, Metadata: string(h.Metadata), Requested: h.Acquired, Waiters: h.Waiters}
}

const holderSQL = holdersSQL + "name = $2"

var confirmedHolderSQL = "WITH " + confirmIf("true") + holderSQL

// holder returns the zero holder if the lock is free.
func (b *backend) holder(ctx context.Context, sql, name string) (holder, error) {
	rows, err := query[holder](ctx, b.db, sql, b.prefix, []byte(name))
	if len(rows) == 0 {
		return holder{}, err
	}
	return rows[0], nil
}

// Inspect waits for no standby, so that operators can use it while one is away.
func (b *backend) Inspect(ctx context.Context, name string) (driver.Info, error) {
	h, err := b.holder(ctx, holderSQL, name)
	return h.info(), err
}

// Remove releases the lock in the name of its owner, of whom any request may still arrive.
func (b *backend) Remove(ctx context.Context, name string, number uint64) error {
	h, err := b.holder(ctx, confirmedHolderSQL, name)
	switch {
	case err != nil:
		return err
	case h.Number == 0 || h.Number != number:
		return driver.ErrNotHeld
	}
	l := lock{b: b, name: h.Name, owner: h.Owner, mayArrive: true}
	return l.Release(ctx)
}
