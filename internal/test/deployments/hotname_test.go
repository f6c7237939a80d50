//go:build deployments

package deployments

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/exclusion"
)

// hotName is a lock that several Clients take in turn.
type hotName struct {
	mu      sync.Mutex
	grants  []time.Time
	latest  []time.Time // the last grant to each Client
	lastErr error
}

// contend lets n new Clients take the lock called name in turn, until the end of the test. If
// exclusive is set, the test fails when a turn overlaps another, has no larger token, or loses the lock.
func contend(t *testing.T, d deployment, name string, n int, exclusive bool) *hotName {
	const work = 20 * time.Millisecond
	h := &hotName{latest: make([]time.Time, n)}
	var holders exclusion.Holders
	var tokens exclusion.Tokens
	for i := range n {
		c := d.open(t)
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() {
			for t.Context().Err() == nil {
				err := distlock.Do(t.Context(), c, name, func(_ context.Context, lock *distlock.Lock) error {
					h.granted(i)
					if exclusive {
						defer holders.Leave()
						if err := errors.Join(holders.Enter(), tokens.Next(lock.Token())); err != nil {
							t.Errorf("the hot name, with the token %v: %v", lock.Token(), err)
						}
					}
					time.Sleep(work)
					return nil
				})
				if exclusive && errors.Is(err, distlock.ErrLost) {
					t.Errorf("the hot name was lost: %v", err)
				}
				if err != nil {
					h.failed(err)
					time.Sleep(work) // an error that comes at once must not keep the machine busy
				}
			}
		})
	}
	return h
}

func (h *hotName) granted(client int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.grants, h.latest[client] = append(h.grants, now), now
}

func (h *hotName) failed(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastErr = err
}

func (h *hotName) lastError() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastErr
}

// waitRound reports whether each Client gets the lock once more.
func (h *hotName) waitRound() bool {
	began := time.Now()
	return within(patience, func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return !slices.ContainsFunc(h.latest, began.After)
	})
}

// longestPause returns the longest time without a grant between since and now.
func (h *hotName) longestPause(since time.Time) (longest time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, at := range h.grants {
		if at.After(since) {
			longest, since = max(longest, at.Sub(since)), at
		}
	}
	return max(longest, time.Since(since))
}
