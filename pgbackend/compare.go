package pgbackend

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/task"
)

// A former primary that runs on, or boots again, does not know that it has been replaced. So while a Client is in use, it
// asks the other hosts of its URL for their timelines. A busy Client does that in the background. An idle one waits for the
// answers, but not for long, since a standby that is down must not stop the locks.

// compareTimeout is how long requests wait for an answer.
const compareTimeout = time.Second

// maxAge is how old an answer may be. A host's silence counts twice as long, and is checked again meanwhile, so that no
// request waits for that host again. Even that leaves the former primary's holders time to stop within the pause.
func (db *database) maxAge() time.Duration {
	return min(10*time.Second, db.quarantine.AfterPromotion()/5)
}

// others returns the scouts of all hosts except the one in use.
func (db *database) others() (scouts []*scout) {
	if s := db.timelines.current(); s != nil && s.aurora {
		return nil
	}
	for _, h := range db.hosts {
		if h.scout != nil && h != db.latest.Load() {
			scouts = append(scouts, h.scout)
		}
	}
	return scouts
}

// beginComparison asks each other host that has not been asked since then.
func (db *database) beginComparison(since time.Time) {
	for _, s := range db.others() {
		s.ask(since)
	}
}

// awaitComparison waits for answers to questions that were sent since then. It leaves a renewal half of its time.
func (db *database) awaitComparison(ctx context.Context, since time.Time) {
	patience := compareTimeout
	if deadline, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(deadline)/2)
	}
	until := time.Now().Add(patience)
	for _, s := range db.others() {
		s.awaitAnswer(ctx, since, until)
	}
}

// checkTakeover is for the grant of a lock whose last holder has not released it. That holder may have renewed it on a
// newer primary. If so, the promotion came before the lock expired here, and any later answer shows it.
func (db *database) checkTakeover(ctx context.Context, started int64, expired time.Time) error {
	db.beginComparison(expired)
	db.awaitComparison(ctx, expired)
	if db.timelines.isFormer(started) {
		return db.explain(errFormerPrimary)
	}
	return db.checkHiders(started)
}

// checkRelated refuses hosts that accept writes, but have never been standbys of each other.
func (db *database) checkRelated(primary server) error {
	for _, s := range db.others() {
		if other, _ := s.ask(time.Time{}); other.Timeline != 0 && other.Identifier != primary.Identifier {
			return &driver.PermanentError{Err: fmt.Errorf("%s: the hosts are separate servers, so each could grant the same lock; list only one primary "+
				"and its standbys; to keep the present locks, keep the first host that accepts writes", db.addresses)}
		}
	}
	return db.checkHiders(primary.Started)
}

// A scout asks one host for its timeline. It has a connection of its own, since the host's pool takes none to a standby.
// It gives that up when the host becomes the primary, whose places the pools of a fleet then need.
type scout struct {
	db      *database
	address string
	pool    *pgxpool.Pool

	mu         sync.Mutex
	last, next question // next is zero unless one is running
}

type question struct {
	sent   time.Time
	call   *task.Call[struct{}]
	server        // the answer
	hider  *hider // takes its place if the host has refused to tell
	silent bool   // there was none, and not even a refusal in time
}

func newScout(h *host) (s *scout, err error) {
	s = &scout{db: h.db, address: h.address}
	config := h.db.config.Copy()
	config.MaxConns, config.MaxConnIdleTime = 1, min(config.MaxConnIdleTime, time.Minute) // later, a firewall may have dropped it
	config.ConnConfig.ValidateConnect, config.BeforeConnect = nil, h.aim
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	s.pool, err = pgxpool.NewWithConfig(context.Background(), config)
	return s, err
}

// ask returns the last question that has ended. If that was sent before since, it also returns one that is running.
func (s *scout) ask(since time.Time) (last, next question) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.sent.Before(since) && s.next.call == nil {
		sent := time.Now()
		s.next = question{sent: sent, call: task.Start(func() (struct{}, error) { s.run(question{sent: sent}); return struct{}{}, nil })}
	}
	return s.last, s.next
}

// awaitAnswer waits for the answer to a question that was sent since then. An older one may have to end first.
func (s *scout) awaitAnswer(ctx context.Context, since, until time.Time) {
	for {
		last, next := s.ask(since)
		knownSilent := last.silent && time.Since(last.sent) < 2*s.db.maxAge()
		if !last.sent.Before(since) || knownSilent {
			return
		}
		waiting, cancel := context.WithTimeout(ctx, min(time.Until(until), compareTimeout-time.Since(next.sent)))
		_, err := next.call.Wait(waiting)
		cancel()
		if err != nil {
			return
		}
	}
}

// passOver counts a login that was refused, or is still hanging, as a question. Otherwise a request would wait twice.
func (s *scout) passOver(sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.sent.Before(sent) {
		s.record(question{sent: sent, silent: time.Since(sent) >= compareTimeout})
	}
}

func (s *scout) run(q question) {
	ctx, cancel := context.WithTimeout(s.db.open, s.db.config.ConnConfig.ConnectTimeout)
	defer cancel()
	var err error
	idle := s.pool.Stat().IdleConns() > 0
	if q.server, err = s.query(ctx); err != nil && idle { // the connection may be from before a restart
		q.server, err = s.query(ctx)
	}
	if refusal := refusalIn(err); refusal != nil {
		q.hider, err = s.queryHider(ctx, refusal)
	}
	q.silent = err != nil && time.Since(q.sent) >= compareTimeout
	s.db.timelines.meet(q.server)
	if q.Timeline != 0 && s.db.timelines.current() == nil {
		s.pool.Reset()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.next = question{}
	s.record(q)
}

// record keeps asking a silent host, even for an idle Client. Otherwise each of its calls would wait, and short ones fail.
func (s *scout) record(q question) {
	if s.last = q; q.silent {
		time.AfterFunc(s.db.maxAge()-time.Since(q.sent), func() { s.ask(time.Now().Add(-s.db.maxAge() / 2)) })
	}
}

func (s *scout) query(ctx context.Context) (found server, err error) {
	err = s.scan(ctx, serverSQL, &found.Started, &found.Identifier, &found.Timeline)
	return found, err
}

func (s *scout) queryHider(ctx context.Context, refusal *pgconn.PgError) (*hider, error) {
	h := &hider{refusal: refusal}
	if err := s.scan(ctx, hiderSQL, &h.Started, &h.ReadOnly, &h.Role, &h.Database); err != nil {
		return nil, err
	}
	return h, nil
}

func (s *scout) scan(ctx context.Context, sql string, into ...any) error {
	batch := new(pgx.Batch)
	batch.Queue(readCommitted) // a standby refuses a default of serializable
	batch.Queue(sql).QueryRow(func(r pgx.Row) error { return r.Scan(into...) })
	return s.pool.SendBatch(withHookArgs(ctx, hookArgs{}), batch).Close() // it may dial
}
