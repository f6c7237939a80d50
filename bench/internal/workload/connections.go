package workload

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/harness/headroom"
	"example.com/distlock/internal/serverurl"
)

// perClient is the size of a Client's default pool on PostgreSQL, and what it usually needs on Redis.
const perClient = 4

// plainPool returns the size of a plain recipe's pool on Redis, where each caller takes a connection. Elsewhere it is 0.
func plainPool(backend string, u *serverurl.URL) int {
	if !results.OnRedis(backend) {
		return 0
	}
	if size, _ := strconv.Atoi(u.Param("pool_size")); size > 0 {
		return size
	}
	return 10*runtime.GOMAXPROCS(0) + redis.DefaultPipelinePoolSize
}

// connections estimates how many connections each chosen workload opens to a server. pool is that of [plainPool].
func connections(cfg Config, pool int) map[string]int {
	holders := 2 * min(cfg.Crashes, holdersAtOnce) // with their rivals
	need := map[string]int{"alone": openLockers * perClient, "distance": openLockers * perClient, "crash": 2 * holders, "partition": 2 * holders}
	warmUp := min(results.ManyContenders, pool) // precedes any closed loop
	for _, l := range results.ClosedLoops {
		n := 2 * l.Lockers // for two callers, or for one and its subscription
		if l.Recipe == results.WithPlain {
			n = max(n, min(l.Contenders, l.Lockers*pool))
		}
		need[l.Workload] = max(need[l.Workload], n, warmUp)
	}
	maps.DeleteFunc(need, func(workload string, _ int) bool { return !cfg.runs(workload) })
	return need
}

// checkConnections returns an error if the run would leave fewer than a tenth of the connections that s has free.
// Otherwise it says what the server's other users must expect.
func (r *runner) checkConnections(ctx context.Context, s *subject) error {
	c := headroom.Ask(ctx, s.URL)
	allowed, most := c.Free*9/10, perClient
	var tooLarge []string
	for workload, n := range connections(r.cfg, plainPool(s.res.Backend, s.URL)) {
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
	return fmt.Errorf("%w: the server has %d, but the run needs about %d and leaves a tenth to others; %s", headroom.ErrTooFew, c.Free, most, fix)
}
