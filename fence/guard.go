package fence

import (
	"sync"

	"example.com/distlock"
	"example.com/distlock/fence/internal/claim"
)

// Guard fences data in memory, for example those of a service whose clients send their
// tokens. The zero value is ready to use. It is safe for concurrent use. Do not copy it after
// the first use.
//
// A Guard remembers the largest token of each name, but no generation. If you change the
// backend of the locks, restart the service after its last client has changed.
type Guard struct {
	mu     sync.Mutex
	latest map[string]distlock.Token // all claims pass through one program, so they have the same generation
}

// Do claims the data of the lock name with token, and calls f. It returns the error of f. If
// a later holder has claimed the data, Do does not call f, and the error matches ErrStale.
//
// Only one f runs at a time, so f should not block, and must not call Do.
func (g *Guard) Do(name string, token distlock.Token, f func() error) error {
	if err := claim.Check(name, token); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if latest := g.latest[name]; latest > token {
		return &StaleError{Name: name, Token: token, LatestToken: latest}
	}
	if g.latest == nil {
		g.latest = make(map[string]distlock.Token)
	}
	g.latest[name] = token
	return f()
}
