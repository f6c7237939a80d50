package throttle

import "time"

// longIdle is the time without a request after which a silence is forgotten. An idle Client does not see an outage end.
const longIdle = time.Minute

// A silence is the time for which requests have waited in vain since the last reply. Only requests that have ended
// count, or one that hangs on a dead connection would speak for all.
type silence struct {
	length    time.Duration
	repliedAt time.Time
	endedAt   time.Time // of the latest request
}

func (s *silence) at(t time.Time) time.Duration {
	if t.Sub(s.endedAt) >= longIdle {
		return 0
	}
	return s.length
}

func (s *silence) end(now time.Time) { *s = silence{0, now, now} }

// extend records a request without a reply.
func (s *silence) extend(now, sent time.Time) {
	waited := now.Sub(sent)
	s.length, s.endedAt = s.at(sent)+min(waited, now.Sub(s.endedAt)), now
	s.length = max(s.length, min(waited, now.Sub(s.repliedAt))) // a shorter request may have ended just before
}
