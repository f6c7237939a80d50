package distlock

import (
	"fmt"
	"time"

	"example.com/distlock/internal/lib/core/clock"
)

const (
	firstOverrun = time.Second     // after the loss
	nextOverrun  = 5 * time.Second // after the last report
)

// An overrun is a holder as the clock.Sleeper that reports work which goes on after the loss. It watches only
// the functions of Do and the like. A caller of Lock may have stopped its work without calling Unlock.
type overrun holder

// beginScope records that the work under l goes on until l's Unlock, or endScope.
func (l *Lock) beginScope() {
	if !l.isZero() {
		l.scoped.Store(true)
	}
}

func (l *Lock) endScope() {
	if !l.isZero() {
		l.scoped.Store(false)
	}
}

// checkIn is called with the mutex held.
func (o *overrun) checkIn(d time.Duration) {
	o.loss.checkAt = time.Now().Add(d)
	o.c.clock.Set(&o.loss.overrun, o, o.loss.checkAt)
}

// Wake implements clock.Sleeper.
func (o *overrun) Wake() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !clock.Passed(o.loss.checkAt) || !o.working() {
		return
	}
	lost := &o.loss.LostError
	err := fmt.Errorf("%v ago: %w", time.Since(lost.At).Round(time.Second), lost)
	o.c.outbox.post(o.ctx, Event{Kind: EventOverrun, Name: lost.Name, Token: o.token, At: time.Now(), Err: err})
	o.checkIn(nextOverrun)
}

func (o *overrun) working() bool {
	for l := range o.others {
		if l.scoped.Load() {
			return true
		}
	}
	return o.first.scoped.Load() && !o.first.unlocked
}
