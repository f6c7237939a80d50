//go:build deployments

package deployments

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/serverurl"
)

// These are the TTLs of Clients without options.
const (
	defaultTTL   = 30 * time.Second
	zooKeeperTTL = 40 * time.Second
)

// ttlOf returns the TTL that the Clients of d get from its URL.
func ttlOf(t testing.TB, d deployment) time.Duration {
	u, err := serverurl.Parse(d.url(t))
	must(t, err)
	return cmp.Or(u.TTL, defaultTTL)
}

// holders are locks of different Clients, which do nothing but keep them.
type holders []*distlock.Lock

// hold lets n new Clients take a lock each, at even intervals within the time spread.
func hold(t *testing.T, d deployment, base string, n int, spread time.Duration) (h holders) {
	began := time.Now()
	for i := range n {
		c := d.open(t)
		time.Sleep(time.Until(began.Add(spread * time.Duration(i) / time.Duration(n))))
		h = append(h, keep(t, c, fmt.Sprint(base, "-", i)))
	}
	if spread > 0 {
		// A new ZooKeeper session has more time left than it will ever have again.
		h.checkRenewed(t, ttlOf(t, d), "before the failover")
	}
	return h
}

// keep takes a lock until the end of the test. Without its Unlock, each Client in turn would wait for its holder in Close.
func keep(t *testing.T, c *distlock.Client, name string) *distlock.Lock {
	lock, err := c.Lock(t.Context(), name, distlock.WithWait(patience))
	must(t, err)
	t.Cleanup(func() { _ = lock.Unlock() })
	return lock
}

// checkRenewed waits until each lock outlasts every renewal that was sent so far. It does not call
// Renew, since the Clients must manage without help.
func (h holders) checkRenewed(t *testing.T, ttl time.Duration, when string) {
	horizon := time.Now().Add(ttl - ttl/10)
	undecided := func(l *distlock.Lock) bool { return l.Err() == nil && l.ValidUntil().Before(horizon) }
	if !within(patience, func() bool { return !slices.ContainsFunc(h, undecided) }) {
		t.Errorf("%s, a lock was neither renewed nor lost within %v", when, patience)
	}
	if lost := slices.DeleteFunc(slices.Clone(h), func(l *distlock.Lock) bool { return l.Err() == nil }); len(lost) > 0 {
		t.Errorf("%s, %d of %d held locks are lost; the first: %v", when, len(lost), len(h), lost[0].Err())
	}
}

func (h holders) checkStillHeld(t *testing.T, d deployment) {
	observer := d.open(t)
	for _, lock := range h {
		checkStillHeld(t, observer, lock)
	}
}
