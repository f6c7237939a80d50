package pgbackend

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/multitracer"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A pacer lets a pool open one connection at a time. Each dial costs the server a process and a login, even if the
// client gives up. After a failover, the pools of a fleet would otherwise keep it too busy to finish any.
//
// A failed dial is followed by a random pause of up to about its length, so a busy server gets a longer rest. Renewals
// wait for neither a dial nor a pause, since their locks may not have the time.
type pacer struct {
	mu     sync.Mutex // also guards the dials
	latest *dial      // nil before the first
}

const (
	minPause, maxPause = 100 * time.Millisecond, 2 * time.Second
	overdue            = 5 * time.Second       // a dial that hangs for longer holds up no other
	poolPoll           = 20 * time.Millisecond // how often a request that may not connect asks the pool again
)

var errPaced = errors.New("still trying to connect")

// pacedSince is the context key for the start of a request that waits for the pacer.
type pacedSince struct{}

func paced(ctx context.Context) context.Context {
	return context.WithValue(ctx, pacedSince{}, time.Now())
}

func isPaced(ctx context.Context) bool { return ctx.Value(pacedSince{}) != nil }

// paceConnects adds pacers to config. A large pool gets several, or calls would time out while it grows.
func (db *database) paceConnects(config *pgxpool.Config) {
	const connsPerPacer, maxPacers = 4, 16
	pacers := make([]pacer, min(max(config.MaxConns/connsPerPacer, 1), maxPacers))
	beforeConnect := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) error {
		a, err := pacers[rand.N(len(pacers))].begin(ctx)
		if err != nil {
			return err
		}
		a.db = db
		if beforeConnect != nil {
			if err := beforeConnect(ctx, c); err != nil {
				a.end(err)
				return err
			}
		}
		if isPatient(ctx) {
			c.ConnectTimeout = max(c.ConnectTimeout, patientConnect)
		}
		tracer := multitracer.New()
		if c.Tracer != nil {
			tracer = multitracer.New(c.Tracer)
		}
		tracer.ConnectTracers = append(tracer.ConnectTracers, a)
		c.Tracer = tracer // c is a copy for this attempt
		return nil
	}
}

// begin returns a dial if one may begin. One that fails answers all requests that were waiting when it began.
func (p *pacer) begin(ctx context.Context) (*dial, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if since, paced := ctx.Value(pacedSince{}).(time.Time); paced && p.latest != nil {
		switch last := p.latest; {
		case last.err != nil && !last.began.Before(since):
			return nil, last.err
		case now.Before(last.next):
			return nil, errPaced
		}
	}
	d := &dial{pacer: p, began: now, next: now.Add(overdue)}
	if !isPatient(ctx) { // that one may wait for a dead host, so it holds up no other
		p.latest = d
	}
	return d, nil
}

// A dial is an attempt to connect. It is a pgx.ConnectTracer, since only a tracer learns the result after the
// caller has left.
type dial struct {
	pacer *pacer
	db    *database
	began time.Time
	next  time.Time // the earliest start of the next one
	err   error     // once it has ended
}

func (d *dial) end(err error) {
	d.pacer.mu.Lock()
	defer d.pacer.mu.Unlock()
	if d.next, d.err = time.Now(), err; err != nil {
		d.next = d.next.Add(rand.N(min(minPause+time.Since(d.began), maxPause)))
	}
	if d.db.mustShare(err) { // the application needs a place that becomes free more than this pool does
		d.next = d.next.Add(maxPause)
		d.db.full.record()
	}
}

func (*dial) TraceConnectStart(ctx context.Context, _ pgx.TraceConnectStartData) context.Context {
	return ctx
}

func (d *dial) TraceConnectEnd(_ context.Context, end pgx.TraceConnectEndData) {
	switch d.end(end.Err); {
	case end.Err == nil:
		state := stateOf(end.Conn.PgConn())
		state.loggedIn, state.retireAt = time.Now(), time.Now().Add(lifetime-rand.N(lifetime/10))
	case errors.Is(end.Err, context.DeadlineExceeded):
		d.db.connectPatiently()
	}
}
