package lease

import "time"

// Recheck brings the next renewal or read of each lease forward to now, since the server may have lost locks. It leaves
// out those whose request is already under way.
func (k *Keeper) Recheck() {
	for _, sleeper := range k.clock.Sleepers() {
		switch s := sleeper.(type) {
		case *renewer:
			(*Lease)(s).hurry()
		case *Watch:
			s.hurry()
		}
	}
}

func (l *Lease) hurry() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.renewAt.IsZero() {
		l.plan(time.Now())
	}
}

func (w *Watch) hurry() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.at.IsZero() && !w.stopped {
		w.at = time.Now()
		w.k.clock.Set(&w.timer, w, w.at)
	}
}
