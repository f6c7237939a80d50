package workload

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/harness/headroom"
)

// perClient is the size of a Client's default pool on PostgreSQL, and what it usually needs on Redis.
const perClient = 4

// connections estimates how many connections each chosen workload opens to a server. It leaves out those with one Client.
func connections(cfg Config) map[string]int {
	holders := 2 * min(cfg.Crashes, holdersAtOnce) // with their rivals
	need := map[string]int{"alone": openLockers * perClient, "distance": openLockers * perClient, "crash": 2 * holders, "partition": 2 * holders}
	for _, l := range results.ClosedLoops {
		if l.Lockers > 1 {
			need[l.Workload] = 2 * l.Lockers // for two callers, or for one and its subscription
		}
	}
	maps.DeleteFunc(need, func(workload string, _ int) bool { return !cfg.runs(workload) })
	return need
}

// checkConnections returns an error if the run would take over three quarters of the connections that s has free.
// Otherwise it says what the server's other users must expect.
func (r *runner) checkConnections(ctx context.Context, s *subject) error {
	c := headroom.Ask(ctx, s.URL)
	allowed, most := c.Free*3/4, perClient
	var tooLarge []string
	for workload, n := range connections(r.cfg) {
		if most = max(most, n); n > allowed {
			tooLarge = append(tooLarge, workload)
		}
	}
	if !c.Known || c.Pooled || most <= allowed { // a pooler opens fewer than it accepts
		r.progress.say("%s: the run opens up to about %d connections, and its load slows the server's other users", s.res.Label(), most)
		return nil
	}
	fix := "use another server"
	if slices.Sort(tooLarge); allowed >= perClient {
		fix = "choose workloads other than " + strings.Join(tooLarge, ", ")
	}
	return fmt.Errorf("%w: the server has %d, but the run needs about %d and leaves a quarter to others; %s", headroom.ErrTooFew, c.Free, most, fix)
}
