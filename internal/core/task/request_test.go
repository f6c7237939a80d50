package task

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/internal/core/clock"
)

type key struct{}

// A Request must behave like any other context, whether it is watched before or after its end.
func TestRequestEnds(t *testing.T) {
	type scene struct {
		g      *Group
		r      *Request
		cancel context.CancelCauseFunc
	}
	for name, test := range map[string]struct {
		end  func(scene)
		want error
	}{
		"deadline": {func(scene) { time.Sleep(time.Minute) }, context.DeadlineExceeded},
		"caller":   {func(s scene) { s.cancel(errors.New("the caller's cause")) }, context.Canceled},
		"Cancel":   {func(s scene) { s.r.Cancel() }, context.Canceled},
		"Close":    {func(s scene) { s.g.BeginClose() }, context.Canceled},
	} {
		for when, early := range map[string]bool{"watched before": true, "watched after": false} {
			t.Run(name+"/"+when, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					g := NewGroup(clock.New(), nil)
					defer g.EndClose()
					caller, cancel := context.WithCancelCause(context.WithValue(t.Context(), key{}, "value"))
					defer cancel(nil)
					r := g.Request(caller, time.Now().Add(time.Minute)).Until(time.Now().Add(time.Hour))
					derive := func() context.Context {
						child, cancel := context.WithCancel(context.WithValue(r, key{}, 1))
						t.Cleanup(cancel)
						return child
					}
					all := []context.Context{r}
					if early {
						all = append(all, derive())
					}
					if r.Err() != nil || r.Value(key{}) != "value" {
						t.Errorf("before its end: error %v, value %v", r.Err(), r.Value(key{}))
					}
					test.end(scene{g, r, cancel})
					all = append(all, derive())
					synctest.Wait()
					for i, ctx := range all {
						select {
						case <-ctx.Done():
						default:
							t.Errorf("context %d is not done", i)
						}
						if ctx.Err() != test.want || context.Cause(ctx) != test.want {
							t.Errorf("context %d: error %v, cause %v, want %v", i, ctx.Err(), context.Cause(ctx), test.want)
						}
					}
				})
			})
		}
	}
}

func TestBackgroundOutlivesBeginClose(t *testing.T) {
	g := NewGroup(clock.New(), nil)
	r := g.Background(t.Context(), time.Hour)
	done := r.Done()
	g.BeginClose()
	if r.Err() != nil {
		t.Errorf("after BeginClose: %v", r.Err())
	}
	g.EndClose()
	select {
	case <-done:
	default:
		t.Error("not done after EndClose")
	}
}

// gRPC derives the context of each call in this way.
func TestDerivedContextEndsWithoutAGoroutine(t *testing.T) {
	g := NewGroup(clock.New(), nil)
	defer g.EndClose()
	r := g.Request(t.Context(), time.Time{})
	child, cancel := context.WithCancel(context.WithValue(r, key{}, 1))
	defer cancel()
	if r.Cancel(); child.Err() == nil {
		t.Error("the derived context has not ended when Cancel returns")
	}
}

// A slowContext blocks in Done.
type slowContext struct {
	context.Context
	resume chan struct{}
}

func (c slowContext) Done() <-chan struct{} {
	<-c.resume
	return c.Context.Done()
}

func TestSlowParentDelaysNoOtherRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, parent := NewGroup(clock.New(), nil), slowContext{t.Context(), make(chan struct{})}
		defer g.EndClose()
		defer close(parent.resume)
		start := time.Now()
		go g.Request(parent, start.Add(time.Second)).Done()
		<-g.Request(t.Context(), start.Add(2*time.Second)).Done()
		if d := time.Since(start); d != 2*time.Second {
			t.Errorf("done after %v, want 2s", d)
		}
	})
}
