package service

import (
	"sync"
	"testing"

	"example.com/distlock"
)

// A judge checks exclusion and the order of tokens.
type judge struct {
	mu    sync.Mutex
	names map[string]*history
}

type history struct {
	working        map[*distlock.Lock]int // the limit of each holder, until it has stopped
	writer, latest distlock.Token
}

// enter is called when work begins under locks with this limit of holders, and leave when it has stopped.
func (j *judge) enter(t *testing.T, locks []*distlock.Lock, limit int) (leave func()) {
	t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.names == nil {
		j.names = map[string]*history{}
	}
	for _, l := range locks {
		h := j.names[l.Name()]
		if h == nil {
			h = &history{working: map[*distlock.Lock]int{}}
			j.names[l.Name()] = h
		}
		if h.working[l] > 0 || l.Err() != nil { // DoAll may have a name twice
			continue
		}
		for other, its := range h.working {
			if its != limit || len(h.working) >= limit || other.Token() == l.Token() {
				t.Errorf("too many holders of %s: %v (limit %d) enters beside %v (limit %d)", l.Name(), l.Token(), limit, other.Token(), its)
			}
		}
		if l.Token() <= h.writer || limit == 1 && l.Token() <= h.latest {
			t.Errorf("tokens of %s out of order: %v after %v", l.Name(), l.Token(), h.latest)
		}
		h.working[l], h.latest = limit, max(h.latest, l.Token())
		if limit == 1 {
			h.writer = l.Token()
		}
	}
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		for _, l := range locks {
			delete(j.names[l.Name()].working, l)
		}
	}
}
