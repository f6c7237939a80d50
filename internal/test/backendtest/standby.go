package backendtest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"example.com/distlock"
)

// A Candidate is a call of Lead whose server a test breaks and repairs.
type Candidate struct {
	t       testing.TB
	led     chan struct{}
	retried chan error
	done    chan error
}

// Lead calls distlock.Lead on a Client from open, and returns when that leads. The test closes the Client.
func Lead(t testing.TB, name string, open func(...distlock.Option) (*distlock.Client, error)) *Candidate {
	t.Helper()
	c := &Candidate{t, make(chan struct{}, 100), make(chan error, 100), make(chan error, 1)}
	client, err := open(distlock.WithTTL(time.Second), distlock.WithObserver(func(_ context.Context, ev distlock.Event) {
		if ev.Kind == distlock.EventFailed && ev.Level() == slog.LevelError {
			c.retried <- ev.Err
		}
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	go func() {
		c.done <- distlock.Lead(t.Context(), client, name, func(ctx context.Context, _ *distlock.Lock) error {
			c.led <- struct{}{}
			<-ctx.Done()
			return nil
		})
	}()
	c.Leads()
	return c
}

// Leads waits until the next leadership begins.
func (c *Candidate) Leads() { receive(c.t, "lead", c.led, c.done) }

// KeepsTrying waits for the next failure that Lead logs as an error.
func (c *Candidate) KeepsTrying() error { return receive(c.t, "keep trying", c.retried, c.done) }

// Returns waits for the result of Lead.
func (c *Candidate) Returns() error { return receive(c.t, "return", c.done, c.retried) }

func receive[T any](t testing.TB, what string, wanted <-chan T, unwanted <-chan error) (v T) {
	select {
	case v = <-wanted:
	case err := <-unwanted:
		t.Fatalf("Lead does not %s after: %v", what, err)
	case <-time.After(time.Minute):
		t.Fatalf("Lead does not %s", what)
	}
	return v
}
