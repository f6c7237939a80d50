package pgbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
)

// headStart is how long a step of a race runs alone.
const headStart = time.Second

// A race asks hosts for a connection, one step after the other.
//
// A silent server may be dead or only slow, and no timeout can tell which. A short one makes a fleet drop the connections
// and logins that a slow server is about to serve, and a long one costs locks in a failover. So a race gives nothing up.
// Each step begins when another has failed, or the one before has used up its head start. The first connection wins, and
// any others stay in their pools.
//
// It is no task.Race, since it also takes the connections of other requests. That would need two more entrants, and
// each request would pay for another goroutine.
type race struct {
	db    *database
	req   request
	hosts []*host // one for each step; a host may have two

	steps   []step // those that have begun
	results chan stepResult
}

type step struct {
	running bool  // for the first time or again
	err     error // its latest; nil until it has failed
}

type stepResult struct {
	step int
	conn *pgxpool.Conn
	err  error
}

// race returns the first connection that one of hosts gives, or that another request releases meanwhile.
func (db *database) race(ctx context.Context, req request, hosts []*host) (*pgxpool.Conn, error) {
	r := &race{db: db, req: req, hosts: hosts, results: make(chan stepResult)}
	began, released := time.Now(), db.releasedFor(req)
	running, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop() // the pool finishes a login or a ping all the same

	for ctx.Err() == nil {
		if r.mayAddStep() {
			r.steps = append(r.steps, step{})
			r.start(running, req, len(r.steps)-1)
		}
		if !r.isRunning() {
			return nil, r.failure(ctx)
		}
		select {
		case conn := <-released:
			return conn, nil
		case result := <-r.results:
			if result.err == nil {
				r.recordWinner(result.step, began)
				return result.conn, nil
			}
			r.steps[result.step] = step{err: result.err}
		case <-time.After(headStart):
			if r.allHaveFailed() { // a repeat may hang, and the caller can ask again
				return nil, r.failure(ctx)
			}
			r.repeatSteps(running)
		case <-ctx.Done():
		}
	}
	if !r.allHaveBegun() {
		db.searchInBackground()
	}
	return nil, r.failure(ctx)
}

func (r *race) allHaveBegun() bool { return len(r.steps) == len(r.hosts) }

func (r *race) mayAddStep() bool {
	return !r.allHaveBegun() && !slices.ContainsFunc(r.steps, step.endsSearch)
}

func (r *race) isRunning() bool {
	return slices.ContainsFunc(r.steps, func(s step) bool { return s.running })
}

// allHaveFailed reports whether each step that has begun has failed at least once.
func (r *race) allHaveFailed() bool {
	return !slices.ContainsFunc(r.steps, func(s step) bool { return !s.hasFailed() })
}

func (s step) hasFailed() bool { return s.err != nil }

// endsSearch reports whether pgx would try no other host after s: the password, the database or a right is wrong.
func (s step) endsSearch() bool { return s.hasFailed() && hasCode(s.err, "28P01", "3D000", "42501") }

// start runs step i in a goroutine. ctx ends with the race.
func (r *race) start(ctx context.Context, req request, i int) {
	r.steps[i].running = true
	var freshSince time.Time
	if i > 0 { // the first step has been slow or has failed, so older connections are suspect
		freshSince = time.Now()
	}
	db, h, results := r.db, r.hosts[i], r.results
	go func() {
		conn, err := h.acquire(ctx, req, freshSince)
		select {
		case results <- stepResult{i, conn, err}:
		case <-ctx.Done():
			if err == nil {
				db.release(conn)
			}
		}
	}()
}

// repeatSteps asks hosts again: a standby may have been promoted, or an earlier request may have left a connection.
func (r *race) repeatSteps(ctx context.Context) {
	for i, s := range r.steps {
		mayHaveRecovered := !s.running && !s.endsSearch()
		hasSpare := r.allHaveBegun() && r.hosts[i].hasIdleConn()
		if mayHaveRecovered || hasSpare {
			r.start(ctx, r.req.paced(), i)
		}
	}
}

// recordWinner makes the next requests begin at the host of step i, and spares them a wait for the hosts before it.
func (r *race) recordWinner(i int, began time.Time) {
	r.db.latest.Store(r.hosts[i])
	for _, h := range r.hosts[:i] {
		if h.scout != nil {
			h.scout.passOver(began)
		}
	}
}

// failure gives the reason of each step. One that has none was still waiting when ctx ended.
func (r *race) failure(ctx context.Context) error {
	if !slices.ContainsFunc(r.steps, step.hasFailed) {
		return r.db.explain(ctx.Err())
	}
	errs := make([]error, len(r.steps))
	for i, s := range r.steps {
		errs[i] = s.err
		if !s.hasFailed() {
			errs[i] = fmt.Errorf("%s: no answer: %w", r.hosts[i].address, ctx.Err())
		}
	}
	return r.db.explain(errors.Join(errs...))
}
