package redisbackend

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/share"
	"example.com/distlock/redisbackend/internal/conn"
)

// A monitor notices when the client reaches a server that may lack its latest writes: after a
// restart or a failover. It then compares the server with the ledger.
//
// Only after the client's connections have changed does it ask the server whether it is still the same.
//
// The ticks of redisnode.Guard make that happen soon, where a server has them. The connection of a subscription says
// nothing, since go-redis does not move it when the Sentinels switch.
type monitor struct {
	b      *backend
	ctx    context.Context // canceled when the driver closes
	cancel context.CancelFunc

	mu      sync.Mutex
	servers map[*redis.Client]*server // the primaries of a ClusterClient; otherwise one, under nil
}

// server is what a monitor knows about a primary.
type server struct {
	c redis.UniversalClient

	looks task.Shared[struct{}] // only the running one uses the fields below

	pools    conn.Pools // before the last look
	id       string     // its replication ID
	repairs  int        // how many are still due
	failedAt time.Time  // when a look last got no ID
	courtesy redisconn.Courtesy

	pause time.Duration // after the latest repair, if it has failed
	retry time.Time     // when that pause ends
}

const (
	lookEvery      = 200 * time.Millisecond
	lookTimeout    = 5 * time.Second
	reconnectPause = time.Second
	maxRepairPause = 10 * time.Second
	repairs        = 2 // the second is for replies of the old server that arrive during the first
)

func newMonitor(b *backend) *monitor {
	m := &monitor{b: b, servers: make(map[*redis.Client]*server)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// start records the replication ID of the first server.
func (m *monitor) start(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.b.conn.Routed() && m.servers[nil] == nil {
		m.servers[nil] = &server{c: m.b.conn.Client, pools: conn.PoolsOf(m.b.conn.Client), id: id}
	}
}

// schedule plans a call of lookAround. While the ledger is empty there is none, so an idle Client costs nothing.
func (m *monitor) schedule() { time.AfterFunc(lookEvery, m.lookAround) }

// lookAround looks at each primary that has locks of the ledger. It does not wait, so a silent
// primary does not delay the others.
func (m *monitor) lookAround() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return
	}
	buckets := make(map[*redis.Client][]int)
	for _, bucket := range m.b.ledger.buckets() {
		var primary *redis.Client
		if m.b.conn.Routed() {
			primary = m.b.conn.Primary(m.ctx, m.b.layout.History(bucket))
		}
		buckets[primary] = append(buckets[primary], bucket)
	}
	maps.DeleteFunc(m.servers, func(primary *redis.Client, _ *server) bool { return primary != nil && buckets[primary] == nil })
	for primary, buckets := range buckets {
		if m.servers[primary] == nil && primary != nil {
			m.servers[primary] = &server{c: primary, repairs: repairs} // it may have replaced another
		}
		if s := m.servers[primary]; s != nil {
			s.looks.Trigger(func() { m.look(s, buckets) })
		}
	}
	if len(buckets) > 0 {
		m.schedule()
	}
}

// look repairs the locks in buckets if s is no longer the server that it was.
func (m *monitor) look(s *server, buckets []int) {
	now := conn.PoolsOf(s.c)
	if now == s.pools && (s.repairs == 0 || time.Now().Before(s.retry)) {
		return
	}
	if !s.mayAsk() {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, lookTimeout)
	defer cancel()
	id, err := redisnode.ReplicationID(ctx, s.c, m.b.layout)
	if err != nil {
		s.failedAt = time.Now()
		_ = m.b.conn.Failure(err) // makes a Cluster look for a new primary
		return
	}
	if s.pools = now; id != s.id {
		s.id, s.repairs, s.pause, s.retry = id, repairs, 0, time.Time{}
		m.b.conn.LeaveOldPrimaries()
	}
	if s.repairs == 0 || time.Now().Before(s.retry) {
		return
	}
	err = m.b.repair(ctx, buckets)
	if _, permanent := errors.AsType[*driver.PermanentError](err); err == nil || permanent {
		s.repairs, s.pause = s.repairs-1, 0
		return
	}
	// A new primary may refuse writes for long, for instance until it has a replica.
	s.pause = task.Backoff{First: lookEvery, Max: maxRepairPause, Factor: 2}.Next(s.pause)
	s.retry = time.Now().Add(s.pause)
}

// mayAsk keeps the looks from opening connections to a server that is slow or gone. Each of them changes the pools, and
// so would cause another look.
func (s *server) mayAsk() bool {
	if pool := s.c.PoolStats(); pool == nil || pool.TotalConns == 0 {
		return time.Since(s.failedAt) > reconnectPause
	}
	return s.courtesy.Allows(s.c)
}

var errForgotten = errors.New("the server no longer has the lock after a restart or failover")

// repair brings a new primary up to date with the ledger. The buckets are on that primary.
func (b *backend) repair(ctx context.Context, buckets []int) error {
	err := b.guard.Notice(ctx, buckets[0]) // otherwise the quarantine would begin only when the held locks are released
	held, released := b.ledger.snapshot(buckets)
	return errors.Join(err, b.recheck(ctx, held), b.releaseAgain(ctx, released))
}

// recheck tells holders whose locks are gone. The other locks get back the time of renewals that
// the server has lost, but no more: a fixed lease must not grow.
func (b *backend) recheck(ctx context.Context, held []lease) (failure error) {
	calls := make([]redisconn.Call, len(held))
	for i, h := range held {
		calls[i] = h.lock.extendCall(max(h.until-time.Since(origin), time.Millisecond), false)
	}
	for i, r := range b.conn.RunConfirmed(ctx, calls...) {
		switch owned, err := redisnode.Owned(r); {
		case err != nil:
			failure = err
		case !owned && b.ledger.lose(held[i]):
			held[i].lock.Lost(errForgotten)
		}
	}
	return failure
}

// releaseAgain removes locks and places whose release the server has lost. A lock would block its
// name for a TTL, and a place for up to 3 s.
//
// Only the owner repeats a release. A client could also remove any lock whose number is below one that it
// has released, but around a failover a new holder's number can be smaller.
func (b *backend) releaseAgain(ctx context.Context, released []release) (failure error) {
	byOwner := make(map[string]release)
	seen := make(map[string]bool)
	var reads []redisconn.Call
	for _, r := range released {
		if byOwner[share.Tag(string(r.owner[:]), int(r.limit))] = r; !seen[r.name] {
			seen[r.name] = true
			reads = append(reads, redisconn.Call{Script: ownersScript, Keys: []string{b.layout.Lock(r.name), b.layout.Queue(r.name), b.layout.Expiries(r.name)}})
		}
	}
	for _, reply := range b.conn.Run(ctx, reads...) {
		owners, ok := reply.Value.([]any)
		if !ok && !redisconn.WrongType(reply.Err) {
			failure = cmp.Or(reply.Err, redisconn.Unexpected(reply.Value))
		}
		for _, owner := range owners { // the places first, or the lock's release would serve them
			owner, _ := owner.(string)
			if r, ours := byOwner[owner]; ours {
				if err := b.lockOf(r.name, owner, time.Minute).remove(ctx); err != nil && !errors.Is(err, driver.ErrNotHeld) {
					failure = err
				}
			}
		}
	}
	return failure
}
