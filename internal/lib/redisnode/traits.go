package redisnode

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redisconn"
)

// traits are what Guard.Probe has found out about a server. They decide how much protection is possible.
type traits struct {
	off      bool // the user has turned the quarantine off, or the server is miniredis
	sharded  bool // the server is a Cluster
	loopback bool // it is on this machine, and the quarantine is the default

	record, hash, due string // the keys of the record and the copies; empty if each bucket has its own

	blind     bool   // scripts may not call INFO
	hasInfo   bool   // the client may
	idSection string // if blind: the section of INFO that has the server's ID, if any does
	bare      bool   // the user may not keep copies
}

// copyCommands are those that copies.lua needs, in the form for Probe.
var copyCommands = []string{"ZADD 0 x", "ZRANGE 0 0", "ZREM x", "HSET x x", "HGET x", "HDEL x"}

// traitsScript returns the record in its last key, or "", and 1 if ARGV[1] is 1 and scripts can read the replication ID.
var traitsScript = redisconn.NewScript(`local info = ARGV[1] == '1' and redis.pcall('INFO', 'replication')
return {redis.call('GET', KEYS[#KEYS]) or '', type(info) == 'string' and string.find(info, 'master_replid:') and 1 or 0}`)

// Probe is the function Probe, followed by the Client's first look.
func (g *Guard) Probe(ctx context.Context, wire string, more ...string) (r Report, err error) {
	t := &traits{off: g.Policy.Length == 0}
	visit := Layout{Prefix: g.layout.Prefix, Visitor: g.layout.Visitor || !t.off}
	if t.off || slices.Contains(more, copyCommands[0]) {
		r, err = Probe(ctx, g.client, visit, wire, more...)
	} else if r, err = Probe(ctx, g.client, visit, wire, slices.Concat(more, copyCommands)...); redisconn.Refused(err) {
		t.bare = true
		r, err = Probe(ctx, g.client, visit, wire, more...)
	}
	if err != nil {
		return r, err
	}
	if t.off = t.off || g.isMiniredis(ctx, r); t.off {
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
func (g *Guard) isMiniredis(ctx context.Context, r Report) bool {
	return r.info != nil && r.info["redis_version"] == "" && redis.HasErrorPrefix(g.client.Info(ctx, "replication").Err(), "section (replication) is not supported")
}

// begin completes t, and takes the first look.
func (g *Guard) begin(ctx context.Context, t *traits, r Report) error {
	_, routed := g.client.(*redis.ClusterClient)
	t.sharded, t.hasInfo = routed && !r.Standalone, r.info != nil
	shards := g.shards(ctx)
	home := g.homeShard(ctx, shards)
	record, err := g.findTraits(ctx, t, r, shards[home][0])
	if err != nil {
		return err
	}
	if g.Policy.Chosen && t.blind && t.idSection == "" {
		return redisconn.Permanentf("Options.Quarantine needs INFO, which tells a restart or failover: add the ACL rule +info, or leave the option out")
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
		reply = g.run(ctx, redisconn.Call{Script: call.Script, Keys: []string{g.layout.Probe(), call.Keys[0]}, Args: call.Args})[0]
		single = !redisconn.NotStarted(reply.Err)
	}
	if !single {
		reply = g.run(ctx, call)[0]
	}
	fields, _ := reply.Value.([]any)
	switch {
	case redisconn.WrongType(reply.Err):
		return "", Conflict(call.Keys[0])
	case len(fields) != 2:
		return "", cmp.Or(reply.Err, redisconn.Unexpected(reply.Value))
	}

	t.blind = fields[1] != int64(1)
	switch id := r.info.id(); {
	case !t.blind && single:
		t.record, t.hash, t.due = g.layout.History(0), g.layout.Copies(0), g.layout.Due(0)
		t.loopback = !g.Policy.Chosen && isLoopback(g.client)
	case !t.blind || id == "":
	case id == r.ReplicationID:
		t.idSection = "replication"
	default:
		t.idSection = "server"
	}
	record, _ = fields[0].(string)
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

// isLoopback reports whether the address of c is on this machine.
func isLoopback(c redis.UniversalClient) bool {
	single, ok := c.(interface{ Options() *redis.Options })
	if !ok {
		return false
	}
	host, _, err := net.SplitHostPort(single.Options().Addr)
	return single.Options().Network == "unix" || err == nil && (host == "" || strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback())
}
