package redlockbackend

import (
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/lib/core/quarantine"
	"example.com/distlock/internal/test/redistest"
)

func (r *testDriver) endQuarantine() {
	r.t.Helper()
	for _, c := range r.raw {
		if err := redistest.EndQuarantine(r.t.Context(), c, r.opt.Prefix); err != nil {
			r.t.Fatal(err)
		}
	}
}

// The holder has two of three nodes, and one of them forgets that.
func TestQuarantine(t *testing.T) {
	t.Parallel()
	s := testbed.RedisNodes(t, 3, testbed.Own())
	r := open(t, s, testbed.Addrs(s), &Options{Quarantine: time.Hour})
	r.warmUp()
	_, err := r.lock(request("n")).Acquire(t.Context())
	if quarantine.In(err) == nil {
		t.Fatalf("Acquire on new nodes: %v", err)
	}
	r.endQuarantine()
	first := r.mustAcquireOnAll("n")
	r.deleteKey(2, "n")
	s[1].Restart(t, false)

	for _, rival := range []*testDriver{r, open(t, s, testbed.Addrs(s), &r.opt)} { // the second knows nothing of the past
		if _, err := rival.lock(request("n")).Acquire(t.Context()); err == nil {
			t.Fatal("two holders at once")
		}
	}
	other := r.mustAcquire(request("other"))
	if r.value(1, "other").Owner != "" {
		t.Error("the node has voted in quarantine")
	}
	s[0].Restart(t, true)
	eventually(t, "a node in quarantine renews a lock", func() bool { return other.Renew(t.Context()) == nil })

	r.deleteKey(0, "n") // as if it had expired
	r.endQuarantine()
	if next := r.mustAcquire(request("n")); next.Number <= first.Number {
		t.Errorf("tokens out of order: %d after %d", next.Number, first.Number)
	}
}
