package conformance

import (
	"errors"
	"fmt"
	"runtime"
	"time"

	"example.com/distlock"
)

// A rival that gets a lock proves two holders only if the first one still has it. After a
// stall, its lease may have expired. This file decides which it is.

// A holder is a lock that the case has acquired.
type holder struct {
	lk    *distlock.Lock
	until time.Time // its first ValidUntil
}

// acquired makes lk the holder of its name, or one more of them.
func (e *env) acquired(lk *distlock.Lock) {
	h := holder{lk, lk.ValidUntil()}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.taken = append(e.taken, lk)
	if !e.shared {
		delete(e.holders, lk.Name())
	}
	e.holders[lk.Name()] = append(e.holders[lk.Name()], h)
}

// unlockAll begins to release the locks that the case has kept. Otherwise each Close would give their holders time to stop.
func (e *env) unlockAll() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, lk := range e.taken {
		e.unlocks.Go(func() { _ = lk.Unlock() }) // the case may have cut the Client off
	}
	e.taken = nil
}

// mayHaveExpired returns nil if the holders of name certainly still have the lock. Holders that
// the case has not recorded, such as those in other processes, must have the long TTL.
func (e *env) mayHaveExpired(name string) error {
	e.mu.Lock()
	holders := e.holders[name]
	e.mu.Unlock()
	recorded := false
	for _, h := range holders {
		err := h.lk.Err()
		if errors.Is(err, distlock.ErrReleased) {
			continue
		}
		if err != nil && !time.Now().Before(h.until) { // a loss before that time is no expiry
			return err
		}
		recorded = true
	}
	if age := time.Since(e.began); !recorded && age > e.long*2/3 { // the rest may be its safety margin
		return fmt.Errorf("the case has run for %v, with a TTL of %v", age.Round(time.Second), e.long)
	}
	return nil
}

// reportOverlap reports that a rival has just got the lock called name, which should have a holder.
// name is empty if the caller does not know it.
func (e *env) reportOverlap(name, format string, args ...any) {
	e.Helper()
	what := fmt.Sprintf(format, args...)
	if err := e.mayHaveExpired(name); err != nil {
		e.unlessStalled().Errorf("%s, but the holder's lease may have expired: %v", what, err)
	} else {
		e.Errorf("two holders at once: %s", what)
	}
}

// overlap calls reportOverlap, and ends the case.
func (e *env) overlap(name, format string, args ...any) {
	e.Helper()
	e.reportOverlap(name, format, args...)
	runtime.Goexit()
}
