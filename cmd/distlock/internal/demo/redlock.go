package demo

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/redisnode"
)

var redlock = story{
	name:     "redlock",
	question: "How does a lock on five independent servers work?",
	setting: `One Redis server can die, and take the lock with it. Redlock uses five, the nodes, so that
		two may fail. Process A asks all nodes at once for the lock's key, and
		waits at most 50 ms. It has the lock as soon as a majority, 3 of 5, has granted it. The keys
		expire after a TTL of 30 s. A may use the lock for less: it subtracts the time that it took to
		ask, and a margin for drift, since no two clocks run at quite the same speed. The algorithm
		suggests 1 % + 2 ms; distlock takes 10 % + 2 ms.`,
	scenes: []scene{
		{title: "All nodes are free", on: onlyRedlock, play: func(s *stage) string {
			a := voter(s)
			a.winVote()
			s.showKeys("A A A A A")
			a.unlock()
			s.showKeys("- - - - -")
			return "Acquired, and released on all nodes."
		}},
		{title: "2 of 5 nodes are taken", on: onlyRedlock, play: func(s *stage) string {
			a := voter(s)
			occupy(s, 2)
			a.winVote()
			s.showKeys("X X A A A")
			return "Acquired: 3 of 5 are a majority."
		}},
		{title: "3 of 5 nodes are taken", on: onlyRedlock, play: func(s *stage) string {
			a := voter(s)
			occupy(s, 3)
			a.beginWaiting("asks all nodes")
			a.mustFail(request{Op: opTry}, distlock.ErrHeld)
			a.loseVote()
			a.say("has no majority, and gives back the keys that it got")
			s.showKeys("X X X - -")
			return "Refused: 2 of 5 are no majority."
		}},
		{title: "One node is slow", on: onlyRedlock, play: func(s *stage) string {
			const delay = 2 * time.Second
			a := voter(s)
			a.links[2].Delay(delay)
			s.fault("requests to node 3 take %s", short(delay))
			a.winVote()
			s.showKeys("A A - A A") // so A has not waited for node 3
			return fmt.Sprintf("Acquired in %s, before the request has even reached the slow node.", short(a.grant.took()))
		}},
		{title: "One node is dead", on: onlyRedlock, play: deadNode},
		{title: "The answers of 3 nodes get lost", on: onlyRedlock, play: lostAnswers},
	},
	answer: "Redlock grants a lock if 3 of 5 nodes agree in time, is not held up by a slow or dead minority, and cleans up after a failed attempt.",
}

// nodeTimeout is Redlock's default. Tests run on busy machines, and wait longer.
var nodeTimeout = 50 * time.Millisecond

func voter(s *stage) *actor {
	s.update(func() { s.ballot.Quorum = redlockNodes/2 + 1 })
	return s.actor("A", role{NodeTimeout: nodeTimeout, Cuttable: true, ShowVotes: true})
}

// winVote acquires the lock, and shows how long it is valid.
func (a *actor) winVote() {
	const drift = longTTL/10 + 2*time.Millisecond
	a.beginWaiting("asks all nodes")
	r := a.must(request{Op: opLock, Wait: patience})
	valid := r.ValidUntil.Sub(r.End)
	elapsed := longTTL - drift - valid
	a.s.expect(elapsed > 0 && elapsed <= r.took(), "the lock is valid for %s after a call of %s", millis(valid), millis(r.took()))
	a.s.update(func() {
		a.s.ballot = ballot{Quorum: a.s.ballot.Quorum, Outcome: "won", TTL: longTTL, Elapsed: elapsed, Drift: drift, Valid: valid}
	})
	a.granted(r, ": a majority has granted it")
	a.say("may use it for %d ms - %s elapsed - %s drift = %s", longTTL.Milliseconds(), millis(elapsed), short(drift), millis(valid))
}

// loseVote shows that an attempt has failed.
func (a *actor) loseVote() {
	a.believe(idle, reply{})
	a.s.update(func() { a.s.ballot.Outcome = "lost" })
}

// occupy gives the key on the first n nodes to another client.
func occupy(s *stage, n int) {
	value := redisnode.Value{Owner: "x.1", Since: time.Now(), TTL: longTTL, Metadata: "X"}
	for _, node := range s.servers.nodes[:n] {
		s.must(node.Set(s.ctx, s.layout().Lock(s.name), value.String(), longTTL).Err())
	}
	s.fault("the first %d nodes have the key of another client, X", n)
}

func deadNode(s *stage) string {
	var a *actor
	if len(s.pool.given[onRedlock]) > 0 {
		a = voter(s)
		a.links[2].Refuse()
		a.links[2].Reset()
		s.fault("node 3 looks dead: a proxy refuses A's connections. Your server is not killed")
	} else {
		s.startServers(redlockNodes)
		a = voter(s)
		s.killServer(2)
	}
	a.winVote()
	s.showKeys("A A down A A")
	return fmt.Sprintf("Acquired in %s, without the dead node.", short(a.grant.took()))
}

func lostAnswers(s *stage) string {
	a := voter(s)
	each(a.links[:3], (*faultproxy.Proxy).CutReplies)
	s.fault("nodes 1 to 3 get A's requests, but their answers do not arrive")
	a.beginWaiting("asks all nodes")
	a.begin(request{Op: opTry})
	for _, node := range s.servers.nodes[:3] {
		// The key may be gone already, but the node keeps the number of its last grant.
		s.until("the silent nodes grant the key", func() bool { return node.Exists(s.ctx, s.layout().Clock(s.name)).Val() == 1 })
	}
	s.say("nodes 1-3", "have granted the key, but A does not know")
	r := a.finish()
	s.expect(r.Err != "", "A got the lock without a majority")
	a.loseVote()
	a.say("has given up after %s, sent a release to all five nodes, and waited up to %[1]s for that", short(nodeTimeout))
	s.say("network", "is about to work again")
	each(a.links[:3], (*faultproxy.Proxy).Heal)
	s.showKeys("- - - - -")
	return "Not acquired. A also released the key on the silent nodes. Otherwise those keys would block everybody for 30 s."
}

func (p *process) redlockNodes(ctx context.Context) []redis.UniversalClient {
	var nodes []redis.UniversalClient
	for i, node := range dialRedis(p.Addrs, p.Databases) {
		// Slow nodes may still be busy with the warm-up when a scene cuts their replies. No new
		// connection can be made then, so leave spare ones in the pool.
		for range 3 {
			conn := node.Conn()
			defer conn.Close()
			conn.Ping(ctx)
		}
		if p.ShowVotes {
			node.AddHook(voteHook{p, i})
		}
		if p.Databases {
			nodes = append(nodes, disguised{node})
		} else {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// disguised hides which server a client reaches. Otherwise redlockbackend refuses, rightly, to use
// five databases of one server.
type disguised struct{ *redis.Client }

func (d disguised) Info(ctx context.Context, sections ...string) *redis.StringCmd {
	text, err := d.Client.Info(ctx, sections...).Result()
	return redis.NewStringResult(strings.Replace(text, "run_id:", "hidden:", 1), err)
}

// A vote is the reply of one node.
type vote struct {
	Node int
	TTL  time.Duration // of the key that the node has granted; 0 if it has refused
}

// A voteHook shows a node's replies to acquire.lua of redlockbackend.
type voteHook struct {
	p    *process
	node int
}

func (voteHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h voteHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		sent := time.Now()
		err := next(ctx, cmds)
		for _, cmd := range cmds {
			h.show(cmd, sent)
		}
		return err
	}
}

func (h voteHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		defer h.show(cmd, time.Now())
		return next(ctx, cmd)
	}
}

func (h voteHook) show(cmd redis.Cmder, sent time.Time) {
	var key any = redisnode.Layout{Prefix: h.p.Prefix}.Lock(h.p.Lock)
	script, ok := cmd.(*redis.Cmd)
	if !ok || !slices.Contains(cmd.Args(), key) {
		return
	}
	m := message{Line: event{Kind: kindVote, Who: fmt.Sprint("node ", h.node+1)}, Vote: &vote{Node: h.node}, At: sent}
	reply, _ := script.Val().([]any)
	if len(reply) == 2 {
		if inner, ok := reply[0].([]any); ok { // the server's run_id follows, unless the node is disguised
			reply = inner
		}
	}
	switch {
	case len(reply) == 0:
	case reply[0] == "accepted", reply[0] == "granted":
		m.Line.Text, m.Vote.TTL = "grants the key", h.p.TTL
		h.p.send(m)
	case reply[0] == "held":
		m.Line.Text = fmt.Sprintf("refuses: %s has the key", reply[len(reply)-1])
		h.p.send(m)
	}
}
