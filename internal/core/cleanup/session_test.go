package cleanup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/clock"
	"example.com/distlock/internal/core/task"
)

type endable struct{ driver.Session }

func (endable) End(context.Context) error { return nil }

// If each session visited all cleanups, the cost of an outage would grow with the square of the locks.
func TestSessionVisitsOnlyItsCleanups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clock.New()
		defer c.Close()
		set := NewSet(c, task.NewGroup(c, nil), time.Second, true)
		set.byName["other"] = []*Cleanup{nil} // stands for those of other sessions: a visit panics
		s := set.Session(endable{})
		u := set.Start(Lock{Session: s, SessionLost: true}, time.Second)
		s.End(time.Minute)
		if o := u.Wait(time.Now().Add(time.Minute), false); !o.Done || len(s.cleanups) > 0 {
			t.Errorf("outcome %+v, and %d cleanups left", o, len(s.cleanups))
		}
	})
}
