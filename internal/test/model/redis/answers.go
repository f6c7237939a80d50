package redis

// wrongNo reports whether a client would believe a "no" of the old primary that the new primary would not give. What
// the new primary has lost is gone, so its own answers are right.
func (d deployment) wrongNo(s *state) bool {
	return d.wrongHeld(s) || d.wrongNotHeld(s) || d.wrongNoMark(s)
}

// believed reports whether clients take an answer from the old primary although it has been replaced.
func (d deployment) believed(s *state) bool {
	return s.promoted && (d.writable(s, oldPrimary) || d.credulous && d.posesAsPrimary(s))
}

// wrongHeld reports whether a caller would skip its work although the lock is free.
func (d deployment) wrongHeld(s *state) bool {
	return d.believed(s) && !d.hasRoom(s, oldPrimary) && d.hasRoom(s, newPrimary) && !d.holds(s, func(int) bool { return true })
}

// wrongNotHeld reports whether a holder would give up a lock that it has.
func (d deployment) wrongNotHeld(s *state) bool {
	return d.believed(s) && d.holds(s, func(c int) bool { return s.keys[newPrimary][c] > 0 && s.keys[oldPrimary][c] == 0 })
}

// wrongNoMark reports whether a holder would run a job that is done.
func (d deployment) wrongNoMark(s *state) bool {
	return d.believed(s) && s.marked[newPrimary] && !s.marked[oldPrimary] && d.holds(s, func(int) bool { return true })
}

// holds reports whether one of the matching clients holds the lock.
func (d deployment) holds(s *state, match func(c int) bool) bool {
	for c := range d.clients {
		if s.clients[c].lease > 0 && match(c) {
			return true
		}
	}
	return false
}
