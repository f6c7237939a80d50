package redisnode

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
)

// traits are what Guard.Probe has found out about a server. They decide how much protection is possible.
type traits struct {
	off      bool // the user has turned the quarantine off, or the server is miniredis
	sharded  bool // the server is a Cluster
	loopback bool // it is on this machine, and the quarantine is the default

	record, hash, due string // the keys of the record and the copies; empty if each bucket has its own
	scattered         bool   // other buckets may have copies all the same; see gather.go

	blind     bool   // scripts may not call INFO
	idSection string // if blind: the section of INFO that has the server's ID
	bare      bool   // the user may not keep copies
}

// copyCommands are those that copies.lua needs, in the form for Probe.
var copyCommands = []string{"ZADD 0 x", "ZRANGE 0 0", "ZREM x", "HSET x x", "HGET x", "HDEL x"}

// traitsScript returns three values: the record in its first key, or ""; 1 if ARGV[1] is 1 and scripts can read the
// replication ID; and 1 if there is a second key, and it exists.
var traitsScript = redisconn.NewScript(`local info = ARGV[1] == '1' and redis.pcall('INFO', 'replication')
return {redis.call('GET', KEYS[1]) or '', type(info) == 'string' and string.find(info, 'master_replid:') and 1 or 0,
  KEYS[2] and redis.call('PTTL', KEYS[2]) ~= -2 and 1 or 0}`)

// Probe is the function Probe, followed by the Client's first look. It refuses a server on which no quarantine can work.
func (g *Guard) Probe(ctx context.Context, wire string, more ...string) (r Report, err error) {
	t := &traits{off: g.Policy.Length == 0}
	visit := *g.layout
	visit.Visitor = visit.Visitor || !t.off
	if t.off || slices.Contains(more, copyCommands[0]) {
		r, err = Probe(ctx, g.client, visit, wire, more...)
	} else if r, err = Probe(ctx, g.client, visit, wire, slices.Concat(more, copyCommands)...); redisconn.Refused(err) {
		t.bare = true
		r, err = Probe(ctx, g.client, visit, wire, more...)
	}
	if err != nil {
		return r, err
	}
	if !t.off {
		t.off, err = g.isMiniredis(ctx, r)
		if err != nil {
			return r, err
		}
	}
	if t.off {
		g.traits.Store(t)
	} else if err := g.begin(ctx, t, r); err != nil {
		return r, err
	}
	if f := r.info.Eviction(!t.off && !t.bare); f.Level == admin.Warning {
		fix := f.Fix
		if t.bare {
			fix = "add the ACL rules +hset +hget +hdel +zadd +zrange +zrem, so that locks can have copies"
		}
		r.Warnings = append(r.Warnings, f.Text+"; "+fix)
	}
	if visit != *g.layout && !r.inUse { // only now, or a flush could look like an upgrade
		_, err = Probe(ctx, g.client, *g.layout, wire, more...)
	}
	return r, err
}

// Bare reports whether the user lacks the permissions for copies. It is valid after Probe.
func (g *Guard) Bare() bool { return g.traits.Load().bare }

// Blind reports whether scripts may not call INFO. It is valid after Probe.
func (g *Guard) Blind() bool { return g.traits.Load().blind }

// isMiniredis recognizes the server for unit tests, which lives and dies with its clients.
func (g *Guard) isMiniredis(ctx context.Context, r Report) (bool, error) {
	if r.info == nil || r.info["redis_version"] != "" {
		return false, nil
	}
	err := g.client.Info(ctx, "replication").Err()
	if err != nil && !redisconn.IsAnswer(err) { // a wrong "no" would refuse the server with a permanent error
		return false, err
	}
	return redis.HasErrorPrefix(err, "section (replication) is not supported"), nil
}

// begin completes t, and takes the first look.
func (g *Guard) begin(ctx context.Context, t *traits, r Report) error {
	if err := r.info.checkID(); err != nil {
		return err
	}
	_, routed := g.client.(*redis.ClusterClient)
	t.sharded = routed && !r.Standalone
	shards := g.shards(ctx)
	home := g.homeShard(ctx, shards)
	record, err := g.findTraits(ctx, t, r, shards[home][0])
	if err != nil {
		return err
	}
	if t.scattered {
		if err := g.gather(ctx, "", allBuckets[1:]...); err != nil {
			return err
		}
	}
	g.traits.Store(t)
	g.probed.set()
	g.learn(record)
	if g.layout.Visitor {
		return nil
	}

	e := idle
	if record == "" && r.inUse {
		// A flush may have come between the two reads. It would have removed the version key too.
		stays, err := Exists(g.run(ctx, redisconn.Call{Script: ReadScript, Keys: []string{g.layout.Version()}})[0])
		if err != nil {
			return err
		}
		if stays {
			e = upgrade
		}
	}
	if e == upgrade && t.record == "" {
		g.inBackground(ctx, func(ctx context.Context) {
			var sweeps sync.WaitGroup
			for _, buckets := range shards {
				sweeps.Go(func() { g.sweepUpgrade(ctx, buckets) })
			}
			sweeps.Wait()
		})
	}
	for i, buckets := range shards {
		if i != home { // so that any new client begins the pause after a failover, and no silent shard delays it
			g.start(func(ctx context.Context) { _ = g.look(ctx, buckets[0], g.layout.History(buckets[0]), e) })
		}
	}
	return ignorePause(g.look(ctx, shards[home][0], g.layout.History(shards[home][0]), e))
}

// homeShard returns the index of the shard that has the version key. Probe needs no other.
func (g *Guard) homeShard(ctx context.Context, shards [][]int) int {
	cluster, ok := g.client.(*redis.ClusterClient)
	if !ok {
		return 0
	}
	home, _ := cluster.MasterForKey(ctx, g.layout.Version()) // Probe has loaded the slots
	return max(0, slices.IndexFunc(shards, func(buckets []int) bool { return g.serverOf(ctx, buckets[0]) == redis.UniversalClient(home) }))
}

// findTraits finds out what scripts may do. It returns the record of a bucket.
func (g *Guard) findTraits(ctx context.Context, t *traits, r Report, bucket int) (record string, _ error) {
	call := redisconn.Call{Script: traitsScript, Keys: []string{g.layout.History(bucket)}, Args: []any{r.ReplicationID != ""}}
	var reply redisconn.Reply
	single := r.Single
	if single { // a proxy may look like one server, and still demand one slot
		reply = g.run(ctx, redisconn.Call{Script: call.Script, Keys: []string{call.Keys[0], g.layout.Copies(1)}, Args: call.Args})[0]
		single = !redisconn.NotStarted(reply.Err)
	}
	if !single {
		reply = g.run(ctx, call)[0]
	}
	fields, _ := reply.Value.([]any)
	switch {
	case redisconn.WrongType(reply.Err):
		return "", Conflict(call.Keys[0])
	case len(fields) != 3:
		return "", cmp.Or(reply.Err, redisconn.Unexpected(reply.Value))
	}

	record, _ = fields[0].(string)
	t.blind = fields[1] != int64(1)
	switch {
	case !t.blind && single:
		t.record, t.hash, t.due = g.layout.History(0), g.layout.Copies(0), g.layout.Due(0)
		t.loopback = !g.Policy.Chosen && isLoopback(g.client)
		t.scattered = !t.bare && (fields[2] == int64(1) || strings.HasPrefix(record, "- ")) // the record of a client without INFO
	case !t.blind:
	case r.info.id() == r.ReplicationID:
		t.idSection = "replication"
	default:
		t.idSection = "server"
	}
	return record, nil
}

// id returns what identifies the history of the server's data, or at least its process. It is empty for a proxy that
// makes up something else.
func (field Info) id() string {
	const length = 40
	for _, id := range []string{field["master_replid"], field["run_id"]} {
		if len(id) == length && !strings.Contains(id, " ") {
			return id
		}
	}
	return ""
}

// checkID returns a permanent error unless the server has an id. field is nil if it refuses INFO.
func (field Info) checkID() error {
	const unknown = "so distlock cannot tell when it has lost locks"
	switch {
	case field == nil:
		return redisconn.Permanentf("the server refuses INFO, %s; allow that command, as with the ACL rule +info, %s", unknown, quarantine.Waive)
	case field.id() == "":
		return redisconn.Permanentf("the server's INFO has neither a master_replid nor a run_id, %s; use a server that has them, %s", unknown, quarantine.Waive)
	}
	return nil
}

// isLoopback reports whether the address of c is on this machine.
func isLoopback(c redis.UniversalClient) bool {
	single, ok := c.(interface{ Options() *redis.Options })
	if !ok {
		return false
	}
	host, _, err := net.SplitHostPort(single.Options().Addr)
	return single.Options().Network == "unix" || err == nil && (host == "" || strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback())
}
