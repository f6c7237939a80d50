package conformance_test

import (
	"strings"
	"testing"
	"testing/synctest"

	"example.com/distlock/driver"
)

// When a session ends, its holders learn of it one by one. Those that are late break no rule.
func TestNeighborsMayLearnOfALossLate(t *testing.T) {
	t.Parallel()
	h := brokenDriver(sessions, func(d driver.Driver) driver.Driver { return uninformedNeighbors{d.(driver.SessionDriver)} })
	synctest.Test(t, func(t *testing.T) { runCase(t, "loss/shared-session-with-many-locks", h()) })
}

// uninformedNeighbors lets the neighbors of "second" find their loss at the next renewal.
type uninformedNeighbors struct{ driver.SessionDriver }

func (d uninformedNeighbors) NewLock(r driver.Request) driver.Lock {
	if strings.Contains(r.Name, "/second/neighbor") {
		r.Lost = nil
	}
	return d.SessionDriver.NewLock(r)
}
