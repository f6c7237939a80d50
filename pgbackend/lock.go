package pgbackend

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// A lock is held while its row exists and has not expired. Statements read the time with clock_timestamp(), since
// now() is from before they have waited for a row. None shortens a lock, since it may arrive after an Extend.
type lock struct {
	b        *backend
	name     []byte
	owner    string
	ttl      time.Duration
	metadata []byte
	waits    bool

	number      uint64 // set by Acquire
	mayArrive   bool   // an Acquire has got no reply, so the server may still run it
	mayBeErased bool   // a Release has deleted the row, or has got no reply
	mayBeQueued bool   // a Poll has been refused, and the place may still exist
	pace        pace
}

const secondsLeftSQL = "extract(epoch FROM expires - clock_timestamp())::float8"

const rivalSQL = `found AS (
		SELECT owner, metadata, ` + secondsLeftSQL + ` AS seconds
		FROM public.distlock_locks WHERE prefix = $1 AND name = $2
	), holder AS (
		SELECT FROM found WHERE seconds > 0
	), rival AS (
		SELECT metadata, seconds FROM found WHERE seconds > 0 AND owner <> $3
	)`

// grantIf returns the WITH queries that acquire the lock if it is free and condition holds:
//
//   - rival looks for another holder. If there is one, they write nothing.
//   - drawn takes the next number from the name's bucket, whose row stays locked until the commit. Otherwise a rival
//     could acquire and release the lock with a larger number before this one is stored. A number is never below the
//     clock, in units of 10 µs, so it also grows on a promoted standby that has missed the last grants.
//   - granted writes the lock. Its WHERE decides: unlike rival, it sees what was committed meanwhile.
func grantIf(condition string) string {
	return rivalSQL + `, drawn AS (
		INSERT INTO public.distlock_buckets AS b (bucket, number)
		SELECT $4, extract(epoch FROM clock_timestamp()) * 100000 WHERE NOT EXISTS (SELECT FROM rival) AND ` + condition + `
		ON CONFLICT (bucket) DO UPDATE SET number = greatest(b.number + 1, excluded.number)
		WHERE $3 <> ALL (b.aborted)
		RETURNING number
	), granted AS (
		INSERT INTO public.distlock_locks AS l (prefix, name, owner, number, metadata, acquired, expires)
		SELECT $1, $2, $3, number, $5, clock_timestamp(), clock_timestamp() + $6::interval FROM drawn
		ON CONFLICT (prefix, name) DO UPDATE
		SET owner = excluded.owner, metadata = excluded.metadata, acquired = excluded.acquired,
			expires = greatest(l.expires, clock_timestamp() + $6::interval), -- excluded.expires is from before the wait for this row
			number = CASE l.owner WHEN excluded.owner THEN l.number ELSE excluded.number END
		WHERE l.owner = excluded.owner OR l.expires <= clock_timestamp()
		RETURNING number
	)`
}

// acquireSQL does not confirm the refusal of a waiter, who asks again and again.
var acquireSQL = "WITH " + grantIf("true") + ", " + confirmIf("NOT $7 AND EXISTS (SELECT FROM rival)") + verdictSQL

const (
	verdictSQL        = " SELECT " + verdictColumnsSQL + " FROM (SELECT) one LEFT JOIN granted ON true LEFT JOIN rival ON true"
	verdictColumnsSQL = "coalesce(number, 0), metadata, coalesce((SELECT seconds FROM found), 0), " + startedSQL
)

// A verdict is the reply to a request for the lock.
type verdict struct {
	Number  uint64  // 0 if it is refused
	Rival   []byte  // the holder's metadata
	Seconds float64 // until the last holder's lock expires; negative if it has
	Started int64   // of the server
}

func (v verdict) refusal() *driver.HeldError {
	return &driver.HeldError{Remaining: time.Duration(max(0, v.Seconds) * float64(time.Second)), Metadata: string(v.Rival)}
}

// record notes the result of a request for the lock. It returns false for a refusal.
func (l *lock) record(reply verdict, err error) bool {
	l.mayArrive = l.mayArrive || mayHaveRun(err)
	if reply.Number != 0 {
		l.number = reply.Number
	}
	return reply.Number != 0 || err != nil
}

// accept returns the result of a request for the lock that was not refused.
func (l *lock) accept(ctx context.Context, reply verdict, err error) (uint64, error) {
	if err == nil && reply.Seconds < 0 {
		err = l.b.db.checkTakeover(ctx, reply.Started, time.Now().Add(time.Duration(reply.Seconds*float64(time.Second))))
	}
	if err == nil {
		l.b.sweepSoon()
	}
	return reply.Number, err
}

func (l *lock) Acquire(ctx context.Context) (uint64, error) {
	reply, err := queryGrant[verdict](ctx, l.b.db, acquireSQL, l.b.prefix, l.name, l.owner, l.bucket(), l.metadata, l.ttl, l.waits)
	if l.record(reply, err) {
		return l.accept(ctx, reply, err)
	}
	if l.mayArrive { // no Release follows a refusal
		if err := l.Release(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) {
			return 0, err
		}
	}
	return 0, reply.refusal()
}

// renewSQL returns the owners that hold their locks, and those that it has renewed. It skips a row that another
// transaction has locked. Otherwise that row would cost the whole batch its locks, and two batches could deadlock.
const (
	renewSQL = renewStepsSQL + renewReplySQL

	renewStepsSQL = `
	WITH held AS (
		SELECT name, owner FROM public.distlock_locks
		WHERE prefix = $1 AND name = ANY ($2) AND owner = ANY ($3) AND expires > clock_timestamp()
	), renewed AS (
		UPDATE public.distlock_locks SET expires = greatest(expires, clock_timestamp() + ($4::interval[])[array_position($3, owner)])
		WHERE prefix = $1 AND name = ANY (ARRAY(
			SELECT name FROM public.distlock_locks
			WHERE prefix = $1 AND name = ANY ($2) AND owner = ANY ($3) AND expires > clock_timestamp()
			FOR UPDATE SKIP LOCKED))
		RETURNING owner
	)`
	renewReplySQL = `
	SELECT ARRAY(SELECT owner FROM held), ARRAY(SELECT owner FROM renewed)`
)

// confirmedRenewSQL repeats a renewal that has missed a lock and written nothing. The usual one must not depend on the buckets.
var confirmedRenewSQL = renewStepsSQL + ", " + confirmIf("NOT EXISTS (SELECT FROM renewed)") + renewReplySQL

var errRowLocked = errors.New("another transaction has locked the lock's row; its commit may be waiting for a standby")

// Renew tries up to six times while the row is locked. A rival that has raced for the lock keeps the row locked until its
// refusal is committed, which must not fail a holder's call. Automatic renewals use RenewAll, and distlock repeats them.
func (l *lock) Renew(ctx context.Context) error {
	for pause := time.Millisecond; ; pause *= 4 {
		err := l.b.RenewAll(ctx, []driver.Lock{l})[0]
		if !errors.Is(err, errRowLocked) || pause > time.Second {
			return err
		}
		if !task.Sleep(ctx, pause+rand.N(pause/2)) {
			return err
		}
	}
}

func (b *backend) RenewAll(ctx context.Context, locks []driver.Lock) []error {
	names, owners, ttls := make([][]byte, len(locks)), make([]string, len(locks)), make([]time.Duration, len(locks))
	for i, l := range locks {
		l := l.(*lock)
		names[i], owners[i], ttls[i] = l.name, l.owner, l.ttl
	}
	type result struct{ Held, Renewed []string }
	reply, err := one(queryFirst[result](ctx, b.db, renewSQL, b.prefix, names, owners, ttls))
	if err == nil && len(reply.Renewed) == 0 && len(reply.Held) < len(locks) {
		reply, err = one(queryFirst[result](ctx, b.db, confirmedRenewSQL, b.prefix, names, owners, ttls))
	}
	errs := make([]error, len(locks))
	for i, owner := range owners {
		switch {
		case err != nil:
			errs[i] = err
		case slices.Contains(reply.Renewed, owner):
		case slices.Contains(reply.Held, owner):
			errs[i] = errRowLocked
		default:
			errs[i] = driver.ErrNotHeld
		}
	}
	return errs
}

// abortSQL makes the bucket refuse an owner. It waits for an Acquire that is running, so that the next statement sees
// its row. A bucket remembers 32 owners. The late request of a forgotten one could block its name for one TTL.
const abortSQL = `
	INSERT INTO public.distlock_buckets AS b (bucket, number, aborted, aborted_at) VALUES ($1, 0, ARRAY[$2], clock_timestamp())
	ON CONFLICT (bucket) DO UPDATE SET aborted = (excluded.aborted || b.aborted)[:32], aborted_at = excluded.aborted_at
	RETURNING true`

var releaseSQL = `
	WITH released AS (DELETE FROM public.distlock_locks WHERE prefix = $1 AND name = $2 AND owner = $3 RETURNING expires),
	` + confirmIf("NOT EXISTS (SELECT FROM released)") + `
	SELECT EXISTS (SELECT FROM released WHERE expires > clock_timestamp())`

// A yes is the reply of a statement that returns one boolean.
type yes struct{ Yes bool }

func (l *lock) Release(ctx context.Context) error {
	if l.mayBeQueued {
		if err := l.leaveQueue(ctx); err != nil || l.number == 0 && !l.mayArrive {
			return err
		}
		l.mayBeQueued = false
	}
	if l.mayArrive {
		if _, err := queryRow[yes](ctx, l.b.db, abortSQL, l.bucket(), l.owner); err != nil {
			return err
		}
		l.mayArrive = false
	}
	held, err := queryRow[yes](ctx, l.b.db, releaseSQL, l.b.prefix, l.name, l.owner)
	l.mayBeErased = l.mayBeErased || held.Yes || mayHaveRun(err)
	if err != nil {
		return err
	}
	l.b.sweepIfDue(ctx)
	if !l.mayBeErased {
		return driver.ErrNotHeld
	}
	return nil
}
