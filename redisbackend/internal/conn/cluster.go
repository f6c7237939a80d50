package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/batch"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

// shards sends calls through a ClusterClient, and follows its failovers. go-redis learns of a new
// primary from the old one. If that is dead, go-redis goes on sending to it for a minute.
type shards struct {
	c       *redis.ClusterClient
	newLane func(primary *redis.Client) *lane
	closed  context.Context

	mu    sync.Mutex
	lanes map[*redis.Client]shardLane // for each primary, so that a silent one delays no other

	reloads *search

	standalone, plainChannels atomic.Bool // see Topology
}

// A shardLane is the lane to one primary.
type shardLane struct {
	*lane
	key string // one that the primary has had
}

const (
	// overdue is how long a request may take before shards looks for a new primary. It is also the
	// first pause between two such looks.
	overdue = 200 * time.Millisecond

	// maxReloadPause is how late a request may learn of a new primary.
	maxReloadPause = time.Second

	// reloadTimeout is short, since go-redis lets all looks wait for one that has asked a silent node.
	reloadTimeout = 2 * time.Second
)

func newShards(closed context.Context, c *redis.ClusterClient, newLane func(*redis.Client) *lane) *shards {
	s := &shards{c: c, newLane: newLane, closed: closed, lanes: make(map[*redis.Client]shardLane)}
	loadSlots := func(ctx context.Context) { _, _ = redisconn.Primaries(ctx, c) }
	s.reloads = newSearch(loadSlots, reloadTimeout, task.Backoff{First: overdue, Max: maxReloadPause, Factor: 3})
	return s
}

// sharded reports whether the servers are a Cluster. s may be nil.
func (s *shards) sharded() bool { return s != nil && !s.standalone.Load() }

// ShardedChannels reports whether channels belong to slots. Before Redis 7.0 they do not, and a Cluster passes
// each message to all its nodes. s may be nil.
func (s *shards) ShardedChannels() bool { return s.sharded() && !s.plainChannels.Load() }

// leadScript changes nothing, and fails only on a replica.
var leadScript = redisconn.NewScript(redisconn.ReplicaSource + "return onReplica(KEYS[1]) or 0")

// sendBatch is send for the calls of several callers. go-redis repeats a whole pipeline if its first
// command gets TRYAGAIN, as one with several keys does while its slot moves. The other calls would
// then run twice. So a script with one key comes first.
func (s *shards) sendBatch(ctx context.Context, calls []*Call) []redisconn.Reply {
	if len(calls) == 1 {
		return s.send(ctx, apart(calls))
	}
	lead := redisconn.Call{Script: leadScript, Keys: calls[0].Keys[:1]}
	return s.send(ctx, slices.Insert(apart(calls), 0, lead))[1:]
}

// laneFor returns the lane to the primary that has key. When it sees a new primary, it forgets
// the lanes to former ones.
func (s *shards) laneFor(ctx context.Context, key string) *lane {
	primary := s.Primary(ctx, key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.lanes[primary]; !ok {
		if primary != nil { // so go-redis knows the slots, and asks no server
			maps.DeleteFunc(s.lanes, func(node *redis.Client, l shardLane) bool { return s.Primary(ctx, l.key) != node })
		}
		s.lanes[primary] = shardLane{s.newLane(primary), key}
	}
	return s.lanes[primary].lane
}

// run sends a separate request to each shard, so that a silent shard does not make the calls to the
// others fail. It returns when ctx ends, at the latest.
func (s *shards) run(ctx context.Context, calls []redisconn.Call) []redisconn.Reply {
	indexes := make(map[*redis.Client][]int) // of each primary's calls
	for i, c := range calls {
		primary := s.Primary(ctx, c.Keys[0])
		indexes[primary] = append(indexes[primary], i)
	}
	replies := make([]redisconn.Reply, len(calls))
	var wg sync.WaitGroup
	for _, indexes := range indexes {
		wg.Go(func() {
			some := make([]redisconn.Call, len(indexes))
			for j, i := range indexes {
				some[j] = calls[i]
			}
			for j, r := range s.send(ctx, some) {
				replies[indexes[j]] = r
			}
		})
	}
	wg.Wait()
	return replies
}

// send sends calls to one shard. If the shard gets a new primary before the reply has arrived, send
// repeats the request there, as go-redis does after a lost connection.
func (s *shards) send(ctx context.Context, calls []redisconn.Call) []redisconn.Reply {
	for {
		if replies, ok := s.try(ctx, calls); ok {
			return replies
		}
	}
}

// try sends calls to the present primary of their shard. It returns false if that is replaced before it answers.
func (s *shards) try(ctx context.Context, calls []redisconn.Call) (replies []redisconn.Reply, ok bool) {
	key := calls[0].Keys[0]
	primary := s.Primary(ctx, key)
	replaced := func() bool { return s.Primary(ctx, key) != primary }
	unanswered := func(err error) []redisconn.Reply {
		return slices.Repeat([]redisconn.Reply{{Err: noAnswer(primary, err)}}, len(calls))
	}
	if err := cmp.Or(ctx.Err(), context.Cause(s.closed)); err != nil {
		return unanswered(err), true
	}
	limits, cancel := batch.RequestContext(ctx.Deadline())
	defer cancel()
	request := task.Start(func() ([]redisconn.Reply, error) {
		replies, _ := redisconn.RunAll(redisconn.Linger(withValues{limits, ctx}, primary), s.c, calls, nil)
		return replies, nil
	})
	answered := request.Done()
	var reloaded <-chan struct{}
	for pause := overdue; ; pause = overdue / 4 {
		select {
		case <-answered:
			replies, _ = request.Result()
			if !dialFailed(replies[0].Err) {
				return replies, true
			}
			answered = nil
			reloaded = s.Reload() // a quiet Client may have missed a failover
		case <-reloaded:
			return replies, !replaced()
		case <-ctx.Done():
			return unanswered(ctx.Err()), true
		case <-time.After(pause):
			if replaced() {
				return nil, false
			}
			s.Reload()
		}
	}
}

func dialFailed(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// noAnswer returns the error for a caller that has stopped waiting. primary may be nil.
func noAnswer(primary *redis.Client, err error) error {
	if primary == nil {
		return err
	}
	return fmt.Errorf("no answer from %s: %w", primary.Options().Addr, err)
}

// Primary returns the node to which go-redis sends the requests for key, or nil if it knows none.
// Only the very first use of a ClusterClient asks a server.
func (s *shards) Primary(ctx context.Context, key string) *redis.Client {
	node, _ := s.c.MasterForKey(ctx, key)
	return node
}

// Reload makes go-redis ask for the primaries, in the background. ReloadState is not enough: it
// has no deadline, so a silent node would hold it up for the whole ReadTimeout.
func (s *shards) Reload() <-chan struct{} { return s.reloads.start(s.closed) }
