package demo

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/redisnode"
)

// This file reads the servers and the database for the page. Without a page, it sends no requests.

// frameInterval is the time between two frames without an event.
const frameInterval = 100 * time.Millisecond

// A reading is what a server has said about the lock.
type reading struct {
	Silent  bool   // it has not answered
	Owner   string // empty if the lock is free
	Forever bool   // the key has no TTL

	at      time.Time // when it was asked
	expires time.Time // zero on ZooKeeper and etcd
}

// record keeps r unless it is out of date.
func (v *serverView) record(r reading) {
	if v.State == running && r.at.After(v.at) {
		v.reading = r
	}
}

// A probe reads one server, on a connection that no fault affects.
type probe struct {
	read func(context.Context) (reading, error)
	stop context.CancelFunc
}

// setServer records that a server has died or started.
func (s *stage) setServer(i int, st state) {
	s.update(func() {
		v := &s.serverViews[i]
		if v.probe != nil {
			v.probe.stop()
		}
		*v = serverView{Name: v.Name, State: st, Silent: true, at: time.Now()}
	})
	if st != running || s.page == nil {
		return
	}
	// Each start gets a new client: ZooKeeper refuses one that has seen data which the server has lost.
	ctx, stop := context.WithCancel(s.ctx)
	p := &probe{read: s.reader(ctx, i), stop: stop}
	poll := func() {
		if at := time.Now(); !s.readServer(i, p, time.Second) {
			s.update(func() { s.serverViews[i].record(reading{Silent: true, at: at}) })
		}
	}
	poll()
	s.repeat(ctx, poll)
	s.update(func() { s.serverViews[i].probe = p })
}

// repeat calls f every frameInterval, until ctx ends.
func (s *stage) repeat(ctx context.Context, f func()) {
	s.background.Go(func() {
		for tick := time.Tick(frameInterval); ctx.Err() == nil; {
			select {
			case <-tick:
				f()
			case <-ctx.Done():
			}
		}
	})
}

// readServer reports whether the server has answered.
func (s *stage) readServer(i int, p *probe, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	answered := make(chan bool, 1)
	go func() { // ZooKeeper's client takes no context
		at := time.Now()
		r, err := p.read(ctx)
		if err == nil {
			r.at = at
			s.update(func() { s.serverViews[i].record(r) })
		}
		answered <- err == nil
	}()
	select {
	case ok := <-answered:
		return ok
	case <-ctx.Done():
		return false
	}
}

// readServers reads the servers now, so that the frame of an event shows its effect. It skips silent
// servers, which would delay the scene.
func (s *stage) readServers() {
	var wg sync.WaitGroup
	s.update(func() {
		for i, v := range s.serverViews {
			if v.probe != nil && !v.Silent {
				wg.Go(func() { s.readServer(i, v.probe, 2*frameInterval) })
			}
		}
	})
	wg.Wait()
}

// reader returns a function that reads the keys of docs/wire.md from one server, until ctx ends.
// Client.Inspect would not do: it knows no expiry, and on ZooKeeper it opens a session, which
// changes the tokens.
func (s *stage) reader(ctx context.Context, i int) func(context.Context) (reading, error) {
	switch s.backend {
	case onZooKeeper:
		conn, err := dialZooKeeper(s.servers.addrs[i : i+1])
		s.must(err)
		s.background.Go(func() { <-ctx.Done(); conn.Close() })
		return func(context.Context) (reading, error) { return s.readZooKeeper(conn) }
	case onEtcd:
		client, err := dialEtcd(s.servers.addrs[i : i+1])
		s.must(err)
		s.background.Go(func() { <-ctx.Done(); client.Close() })
		return func(ctx context.Context) (reading, error) { return s.readEtcd(ctx, client) }
	}
	return func(ctx context.Context) (reading, error) { return s.readRedis(ctx, s.servers.nodes[i]) }
}

func (s *stage) readZooKeeper(conn *zk.Conn) (reading, error) {
	dir := path.Join("/", consensusRoot, "locks", s.name)
	if _, err := conn.Sync("/"); err != nil {
		return reading{}, err
	}
	for {
		nodes, _, err := conn.Children(dir)
		if errors.Is(err, zk.ErrNoNode) {
			return reading{}, nil
		}
		nodes = slices.DeleteFunc(nodes, func(name string) bool { return !strings.HasPrefix(name, "lock.") }) // twins
		if len(nodes) == 0 {
			return reading{}, err
		}
		first := slices.MinFunc(nodes, func(a, b string) int { return strings.Compare(path.Ext(a), path.Ext(b)) })
		if owner, _, err := conn.Get(dir + "/" + first); !errors.Is(err, zk.ErrNoNode) {
			return reading{Owner: string(owner)}, err
		}
	}
}

func (s *stage) readEtcd(ctx context.Context, client *clientv3.Client) (reading, error) {
	r, err := client.Get(ctx, consensusRoot+"/lock/"+s.name+"/", clientv3.WithFirstCreate()...)
	if err != nil || len(r.Kvs) == 0 {
		return reading{}, err
	}
	_, owner, _ := strings.Cut(string(r.Kvs[0].Value), " ")
	return reading{Owner: owner}, nil
}

// readRedis reads distlock's key, or else the key of plain commands.
func (s *stage) readRedis(ctx context.Context, node *redis.Client) (reading, error) {
	const script = `for _, key in ipairs(KEYS) do
		local value = redis.call('GET', key)
		if value then return {value, redis.call('PTTL', key)} end
	end`
	reply, err := node.Eval(ctx, script, []string{s.layout().Lock(s.name), s.plainKey()}).Slice()
	if errors.Is(err, redis.Nil) {
		return reading{}, nil
	}
	if err != nil {
		return reading{}, err
	}
	owner, ttl := reply[0].(string), reply[1].(int64)
	if v, err := redisnode.ParseValue(owner); err == nil {
		owner = v.Metadata
	}
	return reading{Owner: owner, Forever: ttl < 0, expires: time.Now().Add(time.Duration(ttl) * time.Millisecond)}, nil
}

// readDatabase reads the data and the fence. It needs no polls: they change only when the scene
// tells an actor to use them.
func (s *stage) readDatabase(refused string) {
	if s.page == nil || !s.attack {
		return
	}
	v := &databaseView{Refused: refused}
	s.must(s.db.QueryRowContext(s.ctx, `SELECT
		(SELECT n FROM numbers WHERE name = ?), (SELECT n FROM numbers WHERE name = ?), (SELECT count(*) FROM payments),
		coalesce(max(token), 0), coalesce(max(generation), 0) FROM distlock_fence`,
		unfencedRow, fencedRow).Scan(&v.Unfenced, &v.Fenced, &v.Payments, &v.Token, &v.Generation))
	s.update(func() { s.databaseView = v })
}
