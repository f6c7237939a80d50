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

// A pacer lets a pool open one connection at a time. Each attempt costs the server a process and a login, even if the
// client gives up. After a failover, the pools of a fleet would otherwise keep it too busy to finish any.
//
// A failed attempt is followed by a random pause of up to about its length, so a busy server gets a longer rest. Renewals
// wait for neither an attempt nor a pause, since their locks may not have the time.
type pacer struct {
	mu          sync.Mutex
	began, next time.Time // of the latest attempt, and the earliest for the next one
	err         error     // of the latest attempt, once it has ended
}

const (
	minPause, maxPause = 100 * time.Millisecond, 2 * time.Second
	overdue            = 5 * time.Second       // an attempt that hangs for longer holds up no other
	poolPoll           = 20 * time.Millisecond // how often a request that may not connect asks the pool again
)

var errPaced = errors.New("still trying to connect")

// pacedSince is the context key for the start of a request that waits for the pacer.
type pacedSince struct{}

// paceConnects adds a pacer to config. Only a tracer learns the result of an attempt whose caller has left.
func paceConnects(config *pgxpool.Config) {
	p, tracer := new(pacer), multitracer.New()
	if users := config.ConnConfig.Tracer; users != nil {
		tracer = multitracer.New(users)
	}
	tracer.ConnectTracers = append(tracer.ConnectTracers, p)
	config.ConnConfig.Tracer = tracer

	beforeConnect := config.BeforeConnect
	config.BeforeConnect = func(ctx context.Context, c *pgx.ConnConfig) (err error) {
		if err := p.begin(ctx); err != nil {
			return err
		}
		if beforeConnect != nil {
			if err = beforeConnect(ctx, c); err != nil {
				p.end(err)
			}
		}
		return err
	}
}

// begin returns nil if an attempt may begin. One that fails answers all requests that were waiting when it began.
func (p *pacer) begin(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	switch since, paced := ctx.Value(pacedSince{}).(time.Time); {
	case paced && p.err != nil && !p.began.Before(since):
		return p.err
	case paced && now.Before(p.next):
		return errPaced
	}
	p.began, p.next, p.err = now, now.Add(overdue), nil
	return nil
}

func (p *pacer) end(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.next, p.err = time.Now(), err; err != nil {
		p.next = p.next.Add(rand.N(min(minPause+time.Since(p.began), maxPause)))
	}
}

func (*pacer) TraceConnectStart(ctx context.Context, _ pgx.TraceConnectStartData) context.Context {
	return ctx
}

func (p *pacer) TraceConnectEnd(_ context.Context, end pgx.TraceConnectEndData) { p.end(end.Err) }
