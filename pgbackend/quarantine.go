package pgbackend

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/core/quarantine"
)

// A promoted standby may lack locks whose holders are still working, so it grants none until those have stopped. Each
// promotion begins a new timeline, and one row records since when Clients have seen the present one.
//
// A server without that row may have come back without its data. Its former holders had their last replies before its
// start, so it grants no lock until it has run for the length of the quarantine.
//
// Requests do not read that row. The driver looks at it once for each run of a server, and binds its requests to that
// run by the time at which the server has started.

// Quarantine and OnHolding implement an internal interface of distlock. The pause does not depend on holders.
func (b *backend) Quarantine() quarantine.Policy { return b.db.quarantine }
func (*backend) OnHolding(func() bool)           {}

const (
	startedSQL = "(extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint"

	// serverSQL returns a server. The name of a WAL file begins with the timeline.
	serverSQL = `
		SELECT ` + startedSQL + ` AS started, system_identifier AS identifier,
			CASE WHEN ` + readOnlySQL + ` THEN 0 ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint END AS timeline
		FROM pg_control_system()`

	// lookSQL returns a sighting, and updates the record. That is the bucket -1, which has the identifier and the timeline
	// in aborted, and the start of the pause in number.
	//
	// $2 and $3 are the identifier and timeline that the Client has used before. If it comes from another timeline, holders
	// may still be working there even if the record is old. So the start of the pause moves up to $4 seconds ago.
	//
	// Without a record of this identifier, a server that has run for less than $6 seconds pauses until that age. A record
	// stands for a pause of $7 seconds more, so it is dated back by these. A Client that is not remote ($8) skips that pause.
	// It stores the start as a negative number, which the first remote Client turns into a pause for all.
	//
	// A first record is written only if $5 says that a grant follows, since those who only read must leave unused tables empty.
	lookSQL = `
	WITH here AS (
		SELECT *, ARRAY[identifier, timeline]::text[] AS id, identifier = $2 AND timeline <> $3 AS moved,
			clock - started / 10 < $6::float8 * 100000 AS young, least(clock, started / 10) - ($7::float8 * 100000)::bigint AS backdated
		FROM (SELECT *, (extract(epoch FROM clock_timestamp()) * 100000)::bigint AS clock FROM (` + serverSQL + `) server) timed
	), due AS (
		SELECT id, number, aborted, aborted[1] = id[1] OR moved AS known, CASE
			WHEN aborted = id THEN least(clock, greatest(
				number, CASE WHEN $8 THEN -number END, CASE WHEN moved THEN clock - ($4::float8 * 100000)::bigint END))
			WHEN aborted[1] = id[1] OR moved THEN clock
			WHEN young AND $8 THEN backdated
			WHEN young THEN -backdated
			ELSE 0 END AS since
		FROM here LEFT JOIN public.distlock_buckets ON bucket = -1
	), written AS (
		INSERT INTO public.distlock_buckets (bucket, number, aborted)
		SELECT -1, since, id FROM due WHERE (number, aborted) IS DISTINCT FROM (since, id) AND (known OR $5)
		ON CONFLICT (bucket) DO UPDATE SET number = excluded.number, aborted = excluded.aborted
		RETURNING ` + noWaitSQL + `
	)
	SELECT started, identifier, timeline, access.*, aborted IS NOT DISTINCT FROM due.id OR EXISTS (SELECT FROM written),
		(clock - since)::float8 / 100000, since = backdated OR timeline = 1 AND since <= started / 10
	FROM here, due, (` + accessSQL + `) access`
)

// A sighting is what the driver has learnt by a look at a server and its record.
type sighting struct {
	server
	access
	Recorded bool    // the record names this timeline
	Age      float64 // seconds since its pause has begun
	Empty    bool    // the pause is for a start without a record, not for a promotion

	at     time.Time
	failed error // why the record could not be read
	aurora bool  // the server is an Aurora that hides its timeline; it has no pause, and requests are not bound to it
}

// cause returns the reason for the pause.
func (s *sighting) cause() string {
	if s.Empty {
		return "the server has just started, and is new or may have lost its data"
	}
	return "the server was promoted, or recovered from a backup"
}

// pause returns how much of the pause was left at the time of the look.
func (s *sighting) pause(q quarantine.Policy) time.Duration {
	return time.Duration(max(0, q.AfterPromotion().Seconds()-s.Age) * float64(time.Second))
}

// suffices reports whether a request can do without another look.
func (s *sighting) suffices(q quarantine.Policy, grants bool) bool {
	switch age, pause := time.Since(s.at), s.pause(q); {
	case s.aurora:
		return age < time.Hour // each refusal is an error in the server's log
	case !grants:
		return true
	default:
		return s.Recorded && (pause == 0 || age < min(pause, time.Second))
	}
}

// errOtherServer says that a request has changed nothing, and may be sent again after a look.
var errOtherServer = errors.New("the connections lead to different servers")

// admit returns the start of the server to which a request is bound, or 0 for none. It refuses a grant during a pause.
func (db *database) admit(ctx context.Context, req request, outdated bool) (started int64, err error) {
	if db.quarantine.Length == 0 {
		return 0, nil
	}
	s := db.timelines.current()
	if outdated || s == nil || !s.suffices(db.quarantine, req.isGrant()) {
		s, err = db.look(ctx, req)
		if err != nil {
			return 0, err
		}
	}
	if s.aurora || !req.isGrant() {
		return s.Started, nil
	}
	if s.failed != nil {
		return 0, s.failed
	}
	if pause := s.pause(db.quarantine); pause > 0 {
		return 0, db.explain(&quarantine.Error{Left: max(0, pause-time.Since(s.at)), Cause: s.cause()})
	}
	return s.Started, nil
}

// look finds the primary, and makes it the current server.
func (db *database) look(ctx context.Context, req request) (*sighting, error) {
	for range 2 * (len(db.hosts) + 1) { // it takes one try to recognize a former primary, and one to leave it
		s, err := db.lookOnce(ctx, req)
		if err == nil && db.timelines.adopt(&s) {
			return &s, nil
		}
		if err != nil && !errors.Is(err, errOtherServer) {
			return nil, err
		}
	}
	return nil, db.explain(errFormerPrimary)
}

// lookOnce returns only the server if the tables are missing, and not even that for an Aurora that hides its timeline.
func (db *database) lookOnce(ctx context.Context, req request) (sighting, error) {
	from, used := db.timelines.origin()
	length, remote := db.quarantine.Length, db.remote.Load()
	overlap := db.quarantine.AfterPromotion() - length
	// Holders go on for Length after the last reply there. The rest of the pause may be over by then.
	ago := time.Since(used).Seconds() + overlap.Seconds()
	args := []any{db.schema, from.Identifier, from.Timeline, ago, req.isGrant(), length.Seconds(), overlap.Seconds(), remote}
	s, err := one(sendTo[sighting](ctx, db, req, 0, lookSQL, args))
	if rolledBack(err) {
		s.failed = err
		s.server, err = one(sendTo[server](ctx, db, req, 0, serverSQL, nil))
		if refusal := refusalIn(err); refusal != nil {
			err = db.requireAurora(ctx, req, refusal)
			s.aurora = err == nil
		}
	}
	if err == nil && remote != db.remote.Load() { // the look has needed a login, which has led elsewhere
		err = errOtherServer
	}
	s.at = time.Now()
	return s, err
}
