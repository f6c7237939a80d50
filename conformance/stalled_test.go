package conformance_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/conformance"
	"example.com/distlock/internal/harness/memserver"
)

var stallsPerCase = flag.Int("stalls", 1, "how many stalls TestStalledServerBreaksNoRule tries in each case")

// Each case passes on a correct backend whose server stops for a while.
func TestStalledServerBreaksNoRule(t *testing.T) {
	for _, name := range []string{"queueing", "notifying", "sessions"} {
		for i, c := range conformance.CasesFor(newMemory(kinds[name])) {
			for n := range *stallsPerCase {
				s := drawStall(rand.New(rand.NewPCG(uint64(i), uint64(n))))
				t.Run(fmt.Sprintf("%s/%s/%d", name, c.Name, n), func(t *testing.T) {
					t.Parallel()
					t.Logf("fault %d for %v, after %v and %d requests", s.kind, s.length, s.after, s.skip)
					synctest.Test(t, func(t *testing.T) {
						h := newMemory(kinds[name])
						c.RunWatchingServer(t, h, func() { s.begin(t, h.store) })
					})
				})
			}
		}
	}
}

// With replies this slow, the case needs most of the time that it has.
func TestMarksOutlastASlowCase(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newMemory(queueing)
		h.store.Inject(memserver.Fault{Kind: memserver.SlowReply, Delay: time.Second, Times: -1})
		runCase(t, "list/prefix", h)
	})
}

// A serverStall delays all requests or all replies.
type serverStall struct {
	kind   memserver.Kind
	after  time.Duration // from the start of the case
	skip   int           // requests that still pass then
	length time.Duration
}

func drawStall(r *rand.Rand) serverStall {
	s := serverStall{
		kind:   []memserver.Kind{memserver.SlowRequest, memserver.SlowReply}[r.IntN(2)],
		length: []time.Duration{700 * time.Millisecond, 2 * time.Second, 6 * time.Second}[r.IntN(3)],
		skip:   r.IntN(1 << r.IntN(7)),
	}
	if r.IntN(2) == 0 { // most cases end before virtual time has moved
		s.after, s.skip = time.Duration(r.IntN(3000))*time.Millisecond, 0
	}
	return s
}

func (s serverStall) begin(t *testing.T, store *memserver.Store) {
	pause := func(d time.Duration) {
		select {
		case <-time.After(d):
		case <-t.Context().Done():
		}
	}
	go func() {
		pause(s.after)
		fault := store.Inject(memserver.Fault{Kind: s.kind, Skip: s.skip, Times: -1})
		select {
		case <-fault.Reached():
		case <-t.Context().Done():
		}
		pause(s.length)
		fault.Remove()
		fault.Resume()
	}()
	synctest.Wait()
}
