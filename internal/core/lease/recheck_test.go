package lease_test

import (
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/coretest"
)

// A doubter is a driver that keeps the function of optional.Doubter.
type doubter struct {
	driver.Inspector
	recheck func()
}

func (d *doubter) OnDoubt(recheck func()) { d.recheck = recheck }

func TestRecheckFindsLossAtOnce(t *testing.T) {
	for name, lease := range longLeases {
		t.Run(name, func(t *testing.T) {
			coretest.Where(t, coretest.OwnTTL, func(e *env) {
				d := &doubter{Inspector: e.Driver("a").(driver.Inspector)}
				c, err := distlock.New(d)
				e.Is(err, nil)
				defer c.Close()
				kept, gone := e.Lock(c, "kept", lease), e.Lock(c, "gone", lease)
				defer e.Unlock(kept)
				e.Is(e.Locker("operator").ForceUnlock(bg, "gone", gone.Token()), nil)

				d.recheck()
				e.Lost(gone, time.Millisecond, distlock.ReasonRevoked)
				e.Is(kept.Err(), nil)
			})
		})
	}
}
