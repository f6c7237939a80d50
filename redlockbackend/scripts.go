package redlockbackend

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

//go:embed lua
var luaFiles embed.FS

var (
	lua = redisconn.LuaReader(luaFiles)

	library = redisnode.NodeSource + lua("format.lua")

	acquireScript = mergeable(redisnode.QuickSource, lua("quick_acquire.lua")+library+lua("queue.lua", "acquire.lua"))
	acceptScript  = redisconn.NewScript(library + lua("accept.lua"))
	releaseScript = mergeable(redisnode.CopiesSource+lua("queue.lua"), lua("release.lua"))
	refillScript  = redisconn.NewScript(library + lua("refill.lua"))
)

// mergeable returns a script that runs shared once, and body for each call. See redisconn.Mergeable for the variable merged.
func mergeable(shared, body string) *redisconn.Script {
	return redisconn.Mergeable(shared+"local function body(KEYS, ARGV, merged)\n"+body+"end\n", "body")
}

// clocks are the buckets whose clock key a node is known to have. In any other, a merged acquire would have to be repeated.
type clocks [redisnode.Buckets]atomic.Bool

// learn takes the node's reply to an acquire.
func (c *clocks) learn(name string, v vote, err error) {
	switch known := &c[redisnode.Bucket(name)]; {
	case v.verdict == "accepted":
		known.Store(true)
	case quarantine.In(err) != nil && known.Load(): // the node may have lost them all
		for i := range c {
			c[i].Store(false)
		}
	}
}

// acquireArgs returns the arguments of acquire.lua that are the same for all nodes.
func (l *lock) acquireArgs(try, proposal uint64, mode queueMode) []any {
	client := ""
	if mode.queues {
		client = l.b.id
	}
	return []any{l.req.Owner, try, proposal, l.req.TTL.Milliseconds(), l.req.Metadata, client, l.waiter.ticket, mode.yields}
}

func (l *lock) acquireCall(n *conn.Node, args []any, sends *redisconn.Sends) redisconn.Call {
	guard := l.b.guards[n.Index]
	keys := append(make([]string, 0, 5), l.keys.lock, l.keys.clock, l.keys.dead, l.keys.queue)
	if guard.On() {
		keys = guard.AppendCopies(append(keys, guard.Record(l.req.Name)), l.req.Name)
	}
	return redisconn.Call{
		Script: acquireScript, Keys: keys, Args: guard.AppendTerms(slices.Concat(args, []any{sends})),
		Mergeable: l.b.clocks[n.Index][redisnode.Bucket(l.req.Name)].Load(),
	}
}

// acquireRequest returns the request of the first round.
func (l *lock) acquireRequest(try, proposal uint64, mode queueMode) conn.StartFunc[vote] {
	args := l.acquireArgs(try, proposal, mode)
	var voters conn.Voters
	return func(n *conn.Node, deadline time.Time, done func(vote, error)) {
		guard, sends := l.b.guards[n.Index], l.beginAcquire(n, try)
		call := func(n *conn.Node) redisconn.Call { return l.acquireCall(n, args, sends) }
		voters.Send(n, deadline, call, func(r redisconn.Reply) {
			if redisconn.WrongType(r.Err) {
				r.Err = redisnode.Conflict(l.keys.lock)
			}
			v, err := parseVote(r)
			if fields, _ := r.Value.([]any); err != nil {
				err = cmp.Or(guard.Refusal(fields), err)
			}
			answered := r.Err == nil && !errors.Is(err, redisconn.ErrUnexpected)
			l.b.clocks[n.Index].learn(l.req.Name, v, err)
			l.endAcquire(n, try, sends, answered, v.granted())
			l.settle(guard, deadline, v, err, done)
		})
	}
}

// releaseRequest returns the request that removes a try. Its answer is whether the node had the lock, or
// may have had it.
func (l *lock) releaseRequest(try uint64) conn.StartFunc[bool] {
	var voters conn.Voters
	return func(n *conn.Node, deadline time.Time, done func(bool, error)) {
		rel := l.beginRelease(n, try)
		call := func(n *conn.Node) redisconn.Call { return l.releaseCall(n, try, rel) }
		if rel.needed {
			voters.Send(n, deadline, call, func(r redisconn.Reply) { done(l.endRelease(n, try, rel, r)) })
			return
		}
		if rel.leavesQueue { // the reply says nothing about the lock, and the place expires anyway
			l.b.group.Begin()
			voters.Send(n, deadline, call, func(redisconn.Reply) { l.b.group.End() })
		}
		done(rel.repeated, nil)
	}
}

func (l *lock) releaseCall(n *conn.Node, try uint64, rel nodeRelease) redisconn.Call {
	args := []any{l.req.Owner, try, l.req.Name, l.keys.hints, rel.sends, rel.gateSuffix}
	if rel.leavesQueue || rel.wakesOne {
		args = append(args, l.b.inboxes(l.req.Name), rel.wakesOne)
	}
	return redisconn.Call{Script: releaseScript, Keys: l.withCopies(n, l.keys.lock, l.keys.dead, l.keys.queue), Args: args, Mergeable: rel.granted}
}

// withCopies appends the keys for the copies on n, if the lock may have one.
func (l *lock) withCopies(n *conn.Node, keys ...string) []string {
	if l.foreign {
		return l.b.guards[n.Index].AppendAnyCopies(keys, l.req.Name)
	}
	return l.b.guards[n.Index].AppendCopies(keys, l.req.Name)
}

func (l *lock) acceptCall(n *conn.Node, try, number uint64) redisconn.Call {
	return redisconn.Call{
		Script: acceptScript,
		Keys:   l.withCopies(n, l.keys.lock, l.keys.clock),
		Args:   []any{l.req.Owner, try, number},
	}
}

// extendCall returns the call that renews the lock on n. See redisnode.Guard.Extend.
func (l *lock) extendCall(n *conn.Node, ttl time.Duration, asksPolicy bool) redisconn.Call {
	if l.foreign {
		return l.b.guards[n.Index].ExtendForeign(l.req.Name, storedOwner(l.req.Owner, l.try), ttl, asksPolicy)
	}
	return l.b.guards[n.Index].Extend(l.req.Name, storedOwner(l.req.Owner, l.try), ttl, asksPolicy)
}

// refillCall returns the call that gives the lock to n. A majority must have it until the given time.
func (l *lock) refillCall(n *conn.Node, until time.Time) redisconn.Call {
	left := max(validity(time.Until(until), 0), time.Millisecond)
	return redisconn.Call{
		Script: refillScript,
		Keys:   l.withCopies(n, l.keys.lock, l.keys.clock, l.keys.dead),
		Args:   []any{l.req.Owner, l.try, l.number, l.req.TTL.Milliseconds(), l.req.Metadata, left.Milliseconds()},
	}
}

// send returns a request that makes a call on each node.
func send[T any](call func(*conn.Node) redisconn.Call, parse func(redisconn.Reply) (T, error)) conn.StartFunc[T] {
	var voters conn.Voters
	return func(n *conn.Node, deadline time.Time, done func(T, error)) {
		voters.Send(n, deadline, call, func(r redisconn.Reply) { done(parse(r)) })
	}
}

// read returns the content of a key of name on n.
func (b *backend) read(ctx context.Context, voters *conn.Voters, n *conn.Node, name, key string) (redisnode.Value, error) {
	return redisnode.Content(voters.Run(ctx, n, b.guards[n.Index].Read(name, key))[0], key)
}

// runForEach makes a call for each lock or name, all in one pipeline.
func runForEach[L *lock | string](ctx context.Context, voters *conn.Voters, n *conn.Node, locks []L, call func(L) redisconn.Call) ([]redisconn.Reply, error) {
	return n.RunBulk(ctx, voters, func() []redisconn.Call {
		calls := make([]redisconn.Call, len(locks))
		for i, l := range locks {
			calls[i] = call(l)
		}
		return calls
	})
}
