package redisconn

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

// go-redis keeps the connections that a burst has opened, and none of its settings fits. With a small PoolSize,
// renewals would wait behind calls that hang. MaxIdleConns closes connections between two requests of a steady
// load. ConnMaxIdleTime closes a connection only when a request takes it, and requests take the newest.

// poolParams are the parameters with which a URL decides on the number of connections itself.
var poolParams = []string{"pool_size", "pipeline_pool_size", "min_idle_conns", "max_idle_conns", "max_active_conns", "pipeline_read_buffer_size", "pipeline_write_buffer_size"}

func configuresPool(u *serverurl.URL) bool {
	return slices.ContainsFunc(poolParams, func(name string) bool { return u.Param(name) != "" })
}

// joinPools gives commands and pipelines one pool with the default size of both, unless u configures them.
func joinPools(u *serverurl.URL, size, pipelineSize *int) {
	if !configuresPool(u) {
		*size, *pipelineSize = 10*runtime.GOMAXPROCS(0)+redis.DefaultPipelinePoolSize, -1
	}
}

// newPooledClient is redis.NewClient with joinPools, a dialLimit and addHooks.
func newPooledClient(u *serverurl.URL, o *redis.Options) *redis.Client {
	joinPools(u, &o.PoolSize, &o.PipelinePoolSize)
	lim := new(dialLimit)
	lim.aim(o.Addr)
	o.Dialer = newDialer(*u, o, lim)
	o.MaintNotificationsConfig = maintenanceConfig() // the nodes of a Cluster do not get it from serverOptions
	return addHooks(u, redis.NewClient(o), lim)
}

// addHooks makes c obey lim, follow a change of the password, and report a server that has no room for a connection.
// Unless u configures the pool, c also closes the connections that it no longer needs.
func addHooks(u *serverurl.URL, c *redis.Client, lim *dialLimit) *redis.Client {
	c.AddHook(lim.hook(c))
	if u.Param("password_file") != "" {
		c.AddHook(loginHook(u))
	}
	c.AddHook(hook(nameMaxClients))
	if !configuresPool(u) {
		t := &trimmer{c: c, period: trimPeriod, slowLogin: slowHandshake}
		c.AddHook(hook(t.watch))
	}
	return c
}

// MustDial reports whether c has no idle connection for a RunAll of so many calls. It is false if c is a wrapper.
func MustDial(c redis.UniversalClient, calls int) bool {
	if _, single := c.(interface{ Options() *redis.Options }); !single {
		return false // it may have a Cluster, whose statistics can cost a request
	}
	s := c.PoolStats()
	if calls > 1 && s.PipelineStats != nil {
		return s.PipelineStats.IdleConns == 0
	}
	return s.IdleConns == 0
}

const (
	keptConns    = 2               // besides that of a subscription, which is not in the pool
	trimPeriod   = 2 * time.Second // short, since other clients may need the room on the server
	knownPeriods = 60              // enough for two waves of a load that comes once a minute
)

// A trimmer closes the connections that the latest period has not needed, unless the load comes in waves, or new
// ones are slow to open. Connecting takes several round trips, which a call on a slow network may not have.
// Its timer stops when it has forgotten the last request, so it needs no Close.
type trimmer struct {
	c         *redis.Client
	period    time.Duration
	slowLogin time.Duration

	mu      sync.Mutex
	busy    int               // requests
	peaks   [knownPeriods]int // of busy, in each period; the present one comes first
	running bool              // a period has begun
	slowFor int               // the number of periods for which a slow login is still known
}

func (t *trimmer) watch(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	t.count(1)
	defer t.count(-1)
	if cmd.Name() == "hello" {
		defer t.timeLogin(time.Now())
	}
	return next(ctx, cmd)
}

func (t *trimmer) timeLogin(began time.Time) {
	if time.Since(began) >= t.slowLogin {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.slowFor = knownPeriods
	}
}

func (t *trimmer) count(requests int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.busy += requests
	if t.peaks[0] = max(t.peaks[0], t.busy); !t.running {
		t.running = true
		time.AfterFunc(t.period, t.endPeriod)
	}
}

func (t *trimmer) endPeriod() {
	open := int(t.c.PoolStats().TotalConns)
	t.mu.Lock()
	t.peaks[0] = min(t.peaks[0], open) // a request that waits needs no connection, and one that logs in counts twice
	needed := neededConns(t.peaks[:])
	if t.slowFor > 0 {
		t.slowFor--
		needed = max(needed, slices.Max(t.peaks[:]))
	}
	copy(t.peaks[1:], t.peaks[:])
	t.peaks[0] = t.busy
	if t.running = slices.Max(t.peaks[:]) > 0 || t.slowFor > 0; t.running {
		time.AfterFunc(t.period, t.endPeriod)
	}
	t.mu.Unlock()
	trim(t.c, needed)
}

// neededConns returns how many connections to keep after periods with these peaks, of which the latest comes first.
// Connections that were needed both before and after a lull stay. Otherwise each wave of a load, such as the renewals
// of many locks, would have to connect and log in again.
func neededConns(peaks []int) int {
	enough := func(peak int) int { return max(peak+peak/2, keptConns) } // a steady load varies a little
	needed := enough(peaks[0])
	for i := 1; i < len(peaks)-1; i++ {
		if waves := min(slices.Max(peaks[:i]), slices.Max(peaks[i+1:])); waves > enough(peaks[i]) {
			needed = max(needed, waves)
		}
	}
	return needed
}

// trim closes idle connections. go-redis has no method for that, but it closes a connection on which
// it has failed to write a request. Closing one behind its back would look like a lost reply.
func trim(c *redis.Client, needed int) {
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	for range c.PoolStats().IdleConns {
		if s := c.PoolStats(); s.IdleConns == 0 || int(s.TotalConns) <= needed {
			return
		}
		c.Do(ctx, "PING", unwritable{})
	}
}

// unwritable is an argument that keeps a request from being sent.
type unwritable struct{}

func (unwritable) MarshalBinary() ([]byte, error) {
	return nil, errors.New("the connection is not needed")
}
