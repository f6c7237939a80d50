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
	"example.com/distlock/internal/core/task"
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
		if other := s.lastAnswer(); other.Timeline != 0 && other.Identifier != primary.Identifier {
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

	questions task.Shared[struct{}] // each ends by recording its answer

	mu   sync.Mutex
	last answer // to a question, or from passOver
}

type answer struct {
	sent   time.Time // of its question
	server           // zero if the host has not told
	hider  *hider    // takes its place if the host has refused to tell
	silent bool      // there was no reply, and not even a refusal in time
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

func (s *scout) lastAnswer() answer {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// ask returns nil if the last answer is to a question that was sent since then. Otherwise it returns the running question,
// which may be an older one.
func (s *scout) ask(since time.Time) *task.Attempt[struct{}] {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.last.sent.Before(since) {
		return nil
	}
	return s.questions.Join(s.db.open, s.run)
}

// awaitAnswer waits for the answer to a question that was sent since then, unless the host is known to be silent.
func (s *scout) awaitAnswer(ctx context.Context, since, until time.Time) {
	for {
		question := s.ask(since)
		if question == nil || s.isSilent() {
			return
		}
		patience := min(time.Until(until), compareTimeout-time.Since(question.Began))
		waiting, cancel := context.WithTimeout(ctx, patience)
		_, err := question.Wait(waiting)
		cancel()
		if err != nil {
			return
		}
	}
}

func (s *scout) isSilent() bool {
	last := s.lastAnswer()
	return last.silent && time.Since(last.sent) < 2*s.db.maxAge()
}

// passOver counts a login that was refused, or is still hanging, as a question. Otherwise a request would wait twice.
func (s *scout) passOver(sent time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last.sent.Before(sent) {
		s.record(answer{sent: sent, silent: time.Since(sent) >= compareTimeout})
	}
}

// run sends one question. It returns no error, since a failure is an answer too.
func (s *scout) run() (struct{}, error) {
	a := s.fetch()
	s.db.timelines.meet(a.server)
	mayGetRequests := a.Timeline != 0 && s.db.timelines.current() == nil
	if mayGetRequests {
		s.pool.Reset()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.record(a)
	return struct{}{}, nil
}

func (s *scout) fetch() answer {
	a := answer{sent: time.Now()}
	ctx, cancel := context.WithTimeout(s.db.open, s.db.config.ConnConfig.ConnectTimeout)
	defer cancel()
	hadConn := s.pool.Stat().IdleConns() > 0
	var err error
	a.server, err = s.query(ctx)
	if err != nil && hadConn { // it may be from before a restart
		a.server, err = s.query(ctx)
	}
	if refusal := refusalIn(err); refusal != nil {
		a.hider, err = s.queryHider(ctx, refusal)
	}
	a.silent = err != nil && time.Since(a.sent) >= compareTimeout
	return a
}

// record keeps asking a silent host, even for an idle Client. Otherwise each of its calls would wait, and short ones fail.
// The caller holds s.mu.
func (s *scout) record(a answer) {
	s.last = a
	if a.silent {
		time.AfterFunc(s.db.maxAge()-time.Since(a.sent), s.askAgain)
	}
}

func (s *scout) askAgain() {
	since := time.Now().Add(-s.db.maxAge() / 2)
	if question := s.ask(since); question != nil && question.Began.Before(since) {
		<-question.Done() // it may be the one that has set the timer
		s.ask(since)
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
	return s.pool.SendBatch(withHookArgs(ctx, new(hookArgs)), batch).Close() // it may dial
}
