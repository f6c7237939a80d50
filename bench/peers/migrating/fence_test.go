package migrating

import (
	"context"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/internal/harness/testbed"
)

// A claim is what a holder does at the start of a transaction.
type claim = func(context.Context, *redis.Tx) error

// A ledger is data in Redis whose lock moves from Redis to etcd. So the new tokens are smaller than
// the old ones.
type ledger struct {
	t         *testing.T
	name      string
	data      *redis.Client
	next, old *distlock.Client
}

func newLedger(t *testing.T) *ledger {
	return &ledger{t, testbed.Name(t), openRedis(t), open(t, etcdURL(t)), open(t, redisURL(t))}
}

// turn returns a lock with the latest token of c. It is released already, so that its owner can
// play a holder that is paused while others follow.
func (l *ledger) turn(c *distlock.Client) *distlock.Lock {
	lock, err := c.Lock(patient(l.t), l.name)
	must(l.t, err)
	must(l.t, lock.Unlock())
	return lock
}

func (l *ledger) single(f redisfence.Fence, c *distlock.Client) claim {
	lock := l.turn(c)
	return func(ctx context.Context, tx *redis.Tx) error { return f.Claim(ctx, tx, l.name, lock.Token()) }
}

// holder returns the claim of the next holder, which runs version A, B or C.
func (l *ledger) holder(letter rune) claim {
	switch letter {
	case 'A':
		return l.single(redisfence.Fence{}, l.old)
	case 'B':
		next, old := l.turn(l.next), l.turn(l.old)
		return func(ctx context.Context, tx *redis.Tx) error { return claimBoth(ctx, tx, next, old) }
	default:
		return l.single(redisfence.Fence{Prefix: "fence2"}, l.next)
	}
}

// write runs a transaction. It calls the functions of meanwhile between the claim and the write.
func (l *ledger) write(c claim, meanwhile ...func()) error {
	ctx := l.t.Context()
	return l.data.Watch(ctx, func(tx *redis.Tx) error {
		if err := c(ctx, tx); err != nil {
			return err
		}
		for _, f := range meanwhile {
			f()
		}
		_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Incr(ctx, l.name).Err() })
		return err
	})
}

func TestSecondFenceRecord(t *testing.T) {
	t.Parallel()
	l := newLedger(t)
	earlier := l.holder('A')
	for _, letter := range "ABABBCBCCBBAA" { // each pair that can meet, also in a rollback
		later := l.holder(letter)
		wantError(t, l.write(earlier, func() { must(t, l.write(later)) }), redis.TxFailedErr)
		wantError(t, l.write(earlier), fence.ErrStale)
		earlier = later
	}
}

func TestOneFenceRecord(t *testing.T) {
	t.Parallel()
	l := newLedger(t)
	must(t, l.write(l.holder('A')))
	wantError(t, l.write(l.single(redisfence.Fence{}, l.next)), fence.ErrStale) // the tokens do not compare

	raised := l.single(redisfence.Fence{Generation: 1}, l.next)
	must(t, l.write(raised))
	wantError(t, l.write(l.holder('A')), fence.ErrStale) // although it is the latest holder
	must(t, l.write(raised))                             // although it is not
}
