package redisbackend

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisnode"
)

// A monitor notices when the client reaches a server that may lack its latest writes: after a
// restart or a failover. It then compares the server with the ledger.
//
// go-redis does not report new connections, except to hooks, which could never be removed from the
// user's client. So the monitor reads the statistics of the connection pools, which costs no
// request. Only if they have changed does it ask the server whether it is still the same.
//
// A heartbeat would also tell an idle holder of a restart, but would cost each holder ten times as many
// requests. The connection of a subscription says nothing, since go-redis does not move it when the
// Sentinels switch.
type monitor struct {
	d       *redisDriver
	ctx     context.Context // canceled by close
	cancel  context.CancelFunc
	running sync.WaitGroup

	begin sync.Once

	servers map[*redis.Client]*server // the primaries of a ClusterClient; otherwise one, under nil
}

// server is what a monitor knows about a primary.
type server struct {
	c redis.UniversalClient

	mu      sync.Mutex // held during a look
	pools   pools      // before the last look
	history string     // see redisnode.ReplicationID
	repairs int        // how many are still due

	pause time.Duration // after the latest repair, if it has failed
	retry time.Time     // when that pause ends
}

// pools changes when a client opens or closes a connection.
type pools [2]struct{ opened, open uint32 }

func poolsOf(c redis.UniversalClient) (p pools) {
	s := c.PoolStats()
	if s == nil {
		return p
	}
	p[0].opened, p[0].open = s.Misses, s.TotalConns
	if s := s.PipelineStats; s != nil {
		p[1].opened, p[1].open = s.Misses, s.TotalConns
	}
	return p
}

const (
	lookEvery      = 200 * time.Millisecond
	lookTimeout    = 5 * time.Second
	maxRepairPause = 10 * time.Second
	repairs        = 2 // the second is for replies of the old server that arrive during the first
)

func newMonitor(d *redisDriver) *monitor {
	m := &monitor{d: d, servers: make(map[*redis.Client]*server)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// start starts the monitor, unless it is running or closed. history is that of the present server.
func (m *monitor) start(history string) {
	m.begin.Do(func() {
		if m.d.shards == nil {
			m.servers[nil] = &server{c: m.d.c, pools: poolsOf(m.d.c), history: history}
		}
		m.running.Go(m.run)
	})
}

func (m *monitor) run() {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m.lookAround()
		case <-m.ctx.Done():
			return
		}
	}
}

// lookAround looks at each primary that has locks of the ledger. It does not wait, so a silent
// primary does not delay the others, and close does not wait for go-redis.
func (m *monitor) lookAround() {
	d := m.d
	buckets := make(map[*redis.Client][]int)
	for _, b := range d.ledger.buckets() {
		var primary *redis.Client
		if d.shards != nil {
			primary = d.shards.primary(m.ctx, d.layout.Server(b))
		}
		buckets[primary] = append(buckets[primary], b)
	}
	maps.DeleteFunc(m.servers, func(primary *redis.Client, _ *server) bool { return primary != nil && buckets[primary] == nil })
	for primary, buckets := range buckets {
		if m.servers[primary] == nil && primary != nil {
			m.servers[primary] = &server{c: primary, repairs: repairs} // it may have replaced another
		}
		if s := m.servers[primary]; s != nil && s.mu.TryLock() {
			go func() {
				defer s.mu.Unlock()
				m.look(s, buckets)
			}()
		}
	}
}

// look repairs the locks in buckets if s is no longer the server that it was.
func (m *monitor) look(s *server, buckets []int) {
	now := poolsOf(s.c)
	if now == s.pools && (s.repairs == 0 || time.Now().Before(s.retry)) {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, lookTimeout)
	defer cancel()
	history, err := redisnode.ReplicationID(ctx, s.c, m.d.layout)
	if err != nil {
		_ = m.d.failure(err) // makes a Cluster look for a new primary
		return
	}
	if s.pools = now; history != s.history {
		s.history, s.repairs, s.pause, s.retry = history, repairs, 0, time.Time{}
		m.d.notifier.leaveOldPrimaries()
	}
	if s.repairs == 0 || time.Now().Before(s.retry) {
		return
	}
	err = m.d.repair(ctx, buckets)
	if _, permanent := errors.AsType[*driver.PermanentError](err); err == nil || permanent {
		s.repairs, s.pause = s.repairs-1, 0
		return
	}
	// A new primary may refuse writes for long, for instance until it has a replica.
	s.pause = min(max(2*s.pause, lookEvery), maxRepairPause)
	s.retry = time.Now().Add(s.pause)
}

func (m *monitor) close() {
	m.begin.Do(func() {})
	m.cancel()
	m.running.Wait()
}
