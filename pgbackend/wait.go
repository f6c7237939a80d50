package pgbackend

import (
	"context"
	"slices"
	"time"

	"example.com/distlock/driver"
)

// Waiters form a queue, so that newcomers cannot take a lock before them. The queue only decides who may try. The lock's
// row alone excludes rivals, so it is safe that TryLock and old clients ignore the queue.
//
// A place in the queue is a row of distlock_locks with a name that no lock can have. So it needs no other table or
// right, lists skip it, and the sweep deletes it if its waiter has crashed.
//
// Waiters poll. NOTIFY would serialize the application's commits, LISTEN does not work through a pooler, and a wait at
// the server would occupy a connection.

// queue returns the start of the names of all places for the lock. The owner follows.
func (l *lock) queue() []byte { return slices.Concat([]byte{0xff}, l.name, []byte{0xff}) }

func (l *lock) place() []byte { return append(l.queue(), l.owner...) }

// noWaitSQL lets a commit wait for neither the disk nor a standby. It is only for transactions that grant nothing.
const noWaitSQL = "set_config('synchronous_commit', 'off', true)"

// pollSQL grants the lock if nobody is ahead, or if an earlier poll has got it. Otherwise it keeps the place for two
// seconds, but writes it only once a second. A place that has expired holds up nobody, and keeps its rank.
var pollSQL = `
	WITH places AS (
		SELECT owner, acquired AS joined, expires FROM public.distlock_locks WHERE prefix = $1 AND name > $7 AND name < $8
	), queue AS (
		SELECT count(*) AS others,
			count(*) FILTER (WHERE joined < ALL (SELECT joined FROM places WHERE owner = $3)) AS ahead
		FROM places WHERE owner <> $3 AND expires > clock_timestamp()
	), ` + grantIf("((SELECT ahead = 0 FROM queue) OR EXISTS (SELECT FROM holder))") + `, served AS (
		DELETE FROM public.distlock_locks WHERE prefix = $1 AND name = $9 AND EXISTS (SELECT FROM granted, places)
	), placed AS (
		INSERT INTO public.distlock_locks (prefix, name, owner, number, metadata, acquired, expires)
		SELECT $1, $9, $3, 0, '', clock_timestamp(), clock_timestamp() + interval '2 s'
		WHERE NOT EXISTS (SELECT FROM granted)
			AND NOT EXISTS (SELECT FROM places WHERE owner = $3 AND expires > clock_timestamp() + interval '1 s')
		ON CONFLICT (prefix, name) DO UPDATE SET expires = excluded.expires
		RETURNING ` + noWaitSQL + `
	)
	SELECT coalesce(number, 0), metadata, coalesce(seconds, 0), ahead + (seconds IS NOT NULL)::int, others > 0
	FROM queue LEFT JOIN granted ON true LEFT JOIN rival ON true`

func (l *lock) Poll(ctx context.Context) (uint64, error) {
	sent := time.Now()
	reply, err := queryRow[struct {
		verdict
		standing
	}](ctx, l.b.db, pollSQL, l.b.prefix, l.name, l.owner, l.bucket(), l.metadata, l.ttl, l.queue(), append(l.queue(), 0xff), l.place())
	switch {
	case err != nil:
		if mayHaveRun(err) {
			l.mayArrive, l.mayBeQueued = true, true
		}
		return 0, err
	case reply.Number != 0:
		l.number, l.mayBeQueued = reply.Number, l.mayArrive
		return l.number, nil
	}
	l.mayBeQueued = true
	if reply.Turns == 0 && l.mayArrive { // ForceUnlock may have barred the owner, who would then block the queue
		return 0, driver.ErrNotHeld
	}
	held := reply.refusal()
	least := max(time.Since(sent), l.b.polls.reserve()) // a slow server gets fewer polls
	if pause := l.pace.next(reply.standing, least); held.Remaining == 0 || pause < held.Remaining {
		held.Remaining = pause
	}
	return 0, held
}

func (*lock) Granted() (uint64, bool) { return 0, false }

const leaveSQL = `
	WITH place AS (DELETE FROM public.distlock_locks WHERE prefix = $1 AND name = $2)
	SELECT ` + noWaitSQL + ` = 'off'`

func (l *lock) leaveQueue(ctx context.Context) error {
	_, err := queryRow[yes](ctx, l.b.db, leaveSQL, l.b.prefix, l.place())
	return err
}
