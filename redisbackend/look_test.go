package redisbackend

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// remote hides that a server is on loopback.
func remote(o *redis.Options) {
	addr := o.Addr
	o.Addr = "192.0.2.1:6379" // never dialed; go-redis would look a name up
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
}

// A scriptEditor changes the text of all scripts, to imitate another server.
type scriptEditor struct {
	edit    *strings.Replacer
	digests sync.Map // of the changed text, by that of the original
}

func editScripts(pairs ...string) redis.Hook {
	e := &scriptEditor{edit: strings.NewReplacer(pairs...)}
	return redistest.BeforeEach(e.change)
}

// noInfoInScripts imitates a service that has INFO only as a direct command.
func noInfoInScripts() redis.Hook { return editScripts("'INFO'", "'NOSUCH'") }

// dayOld makes a server seem to have run for a day.
func dayOld() redis.Hook { return editScripts("info('server', 'uptime_in_seconds')", "86400") }

func (e *scriptEditor) change(cmd redis.Cmder) {
	switch args := cmd.Args(); cmd.Name() {
	case "eval":
		text := args[1].(string)
		args[1] = e.edit.Replace(text)
		e.digests.Store(redis.NewScript(text).Hash(), redis.NewScript(e.edit.Replace(text)).Hash())
	case "evalsha":
		digest, _ := e.digests.LoadOrStore(args[1], strings.Repeat("0", 40))
		args[1] = digest
	}
}

// A site is a server of its own, and the way in which the clients of one prefix reach it.
type site struct {
	*testbed.Server
	t      *testing.T
	tweaks []func(*redis.Options)
	editor func() redis.Hook // may be nil
}

func (s *site) open(o Options) *node {
	s.t.Helper()
	o.Prefix = defaultPrefix
	n := openExactly(s.t, s.Addr(), &o, s.tweaks...)
	if s.editor != nil {
		n.conn.Client.AddHook(s.editor())
	}
	expect.NoError(s.t, n.check())
	return n
}

// busy returns a client that has just had a lock.
func (s *site) busy() *node {
	s.t.Helper()
	n := s.open(Options{})
	n.endQuarantine()
	n.acquireAndRelease("earlier")
	return n
}

func (s *site) do(args ...any) {
	s.t.Helper()
	expect.NoError(s.t, open(s.t, s.Addr(), nil).raw.Do(s.t.Context(), args...).Err())
}

// promote leaves the traces of a promotion, and keeps the data.
func (s *site) promote() {
	s.do("REPLICAOF", "127.0.0.1", "1")
	s.do("REPLICAOF", "NO", "ONE")
}

// pause returns for how long n's server still refuses a free lock.
func (n *node) pause(name string) time.Duration {
	n.t.Helper()
	l := n.lock(request(name))
	_, err := l.Acquire(n.t.Context())
	if q, ok := errors.AsType[*quarantine.Error](err); ok {
		return q.Left
	}
	expect.NoError(n.t, err)
	n.release(l)
	return 0
}

// Each case returns the client that asks. The record says how long the pause is, however slow the machine.
func TestLook(t *testing.T) {
	t.Parallel()
	const grace, full, promoted = 1500 * time.Millisecond, quarantine.Default, quarantine.Default + quarantine.Overlap
	const sinceStart = -1
	newcomer := func(s *site) *node { return s.open(Options{}) }
	after := func(event func(*site)) func(*site) *node {
		return func(s *site) *node { s.busy(); event(s); return newcomer(s) }
	}
	during := func(event func(*site)) func(*site) *node {
		return func(s *site) *node { n := s.busy(); event(s); return n }
	}
	upgrade := func(before func(*site)) func(*site) *node {
		return func(s *site) *node { before(s); s.open(Options{NoQuarantine: true}); return newcomer(s) }
	}
	flush, restart := func(s *site) { s.do("FLUSHDB") }, func(s *site) { s.Restart(s.t, false) }
	backup := func(s *site) { s.do("DEBUG", "CHANGE-REPL-ID") }
	promote := (*site).promote
	far := []func(*redis.Options){remote}

	for name, test := range map[string]struct {
		site   site
		client func(*site) *node
		want   time.Duration
	}{
		"young server":         {site{tweaks: far}, newcomer, sinceStart},
		"new prefix":           {site{tweaks: far, editor: dayOld}, newcomer, 0},
		"long after a restart": {site{tweaks: far, editor: dayOld}, after(func(s *site) { s.Restart(s.t, true) }), 0},
		"restart":              {site{tweaks: far}, after(restart), sinceStart},
		"replaced while used":  {site{tweaks: far, editor: dayOld}, during(restart), full},
		"flush":                {site{tweaks: far, editor: dayOld}, after(flush), full},
		"swapped database":     {site{tweaks: far, editor: dayOld}, after(func(s *site) { s.do("SWAPDB", 0, 1) }), full},
		"promotion":            {site{tweaks: far, editor: dayOld}, after(promote), promoted},
		"promotion while used": {site{tweaks: far}, during(promote), promoted},
		"backup":               {site{tweaks: far}, during(backup), 0},
		"promotion without a trace": {site{tweaks: far, editor: func() redis.Hook { return editScripts("second_repl_offset", "no_such_field") }},
			after(func(s *site) { s.Restart(s.t, true) }), promoted},
		"upgrade": {site{tweaks: far, editor: dayOld}, upgrade(func(s *site) { promote(s); flush(s) }), 0},
		"restart in a pause": {site{tweaks: far, editor: dayOld}, after(func(s *site) {
			promote(s)
			newcomer(s)
			s.Restart(s.t, true)
		}), promoted},

		"loopback, new":             {site{editor: func() redis.Hook { return editScripts("< youngSeconds", "< 600") }}, newcomer, grace},
		"loopback, old":             {site{editor: dayOld}, newcomer, 0},
		"loopback, flush":           {site{editor: dayOld}, during(flush), grace},
		"loopback, deleted keys":    {site{editor: dayOld}, during(func(s *site) { s.do("DEL", "distlock:{0}:history", "distlock:version") }), grace},
		"loopback, restart":         {site{editor: dayOld}, during(restart), full},
		"loopback, snapshot":        {site{}, after(func(s *site) { s.Restart(s.t, true) }), sinceStart},
		"loopback, promotion":       {site{}, after(promote), promoted},
		"loopback, flush, a holder": {site{}, func(s *site) *node { n := s.busy(); n.OnHolding(always); flush(s); return n }, full},

		"no INFO in scripts, young":     {site{editor: noInfoInScripts}, newcomer, sinceStart},
		"no INFO in scripts, flush":     {site{editor: noInfoInScripts}, after(flush), full},
		"no INFO in scripts, promotion": {site{editor: noInfoInScripts}, during(promote), promoted},
		"no INFO in scripts, backup":    {site{editor: noInfoInScripts}, during(backup), 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			began, s := time.Now(), &test.site
			s.t, s.Server = t, testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--enable-debug-command", "yes"))
			n := test.client(s)
			most, least := test.want, test.want
			if test.want == sinceStart {
				most, least = full, full-time.Second
			}
			got := n.pause("job")
			if least -= time.Since(began); got > most || got < least {
				t.Errorf("the pause lasts %v, want %v to %v", got, least, most)
			}
			var opens, seen int64
			record := n.raw.Get(t.Context(), n.guard.Record("job")).Val()
			if _, err := fmt.Sscan(record, new(string), &opens, &seen); test.want == grace && (err != nil || opens-seen != grace.Milliseconds()) {
				t.Errorf("the record is %q, want a grace", record)
			}
		})
	}
}

func TestChosenLengthCountsFromFirstSight(t *testing.T) {
	t.Parallel()
	s := &site{Server: testbed.Redis(t, testbed.Own()), t: t, editor: dayOld}
	if got := s.open(Options{Quarantine: time.Hour}).pause("job"); got < time.Hour-maxWait || got > time.Hour {
		t.Errorf("the pause lasts %v", got)
	}
	if got := s.open(Options{}).pause("job"); got != 0 {
		t.Errorf("the default pauses for %v", got)
	}
}

// No sweep arrives here, so each client is the first in its bucket.
func TestOneSweepForAllClients(t *testing.T) {
	t.Parallel()
	n := open(t, testbed.Redis(t).Addr(), nil)
	var mu sync.Mutex
	bucket, sweeps := 0, 0
	nextClient := func() {
		bucket++
		g := redisnode.NewGuard(quarantine.Policy{Length: time.Hour, Chosen: true}, n.conn.Client, func(ctx context.Context, calls ...redisconn.Call) []redisconn.Reply {
			if len(calls) == 1 {
				return n.conn.Run(ctx, calls...)
			}
			mu.Lock()
			defer mu.Unlock()
			sweeps++
			return nil
		}, &n.layout)
		expect.NoError(t, g.Notice(t.Context(), bucket))
		g.Close(t.Context())
	}
	count := func() int { mu.Lock(); defer mu.Unlock(); return sweeps }

	n.set(n.layout.Claim(0), "former") // the claim on an earlier primary
	began := time.Now()
	for range 200 {
		nextClient()
	}
	first := count()
	if most := 1 + int(time.Since(began).Seconds()); first == 0 || first > most {
		t.Errorf("%d sweeps, want 1 to %d", first, most)
	}
	eventually(t, "the claim expires", func() bool { return !n.exists(n.layout.Claim(0)) })
	nextClient()
	eventually(t, "somebody repeats the lost sweep", func() bool { return count() > first })
}

// Without INFO in scripts, each bucket has a record.
func TestOneSweepForAnUpgrade(t *testing.T) {
	t.Parallel()
	const clients = 20
	s := &site{Server: testbed.Redis(t, testbed.Own()), t: t, editor: noInfoInScripts}
	old := s.open(Options{NoQuarantine: true})
	began := time.Now()
	var fleet sync.WaitGroup
	for range clients {
		n := openExactly(t, s.Addr(), &Options{Prefix: defaultPrefix})
		n.conn.Client.AddHook(s.editor())
		fleet.Go(func() {
			if err := n.check(); err != nil {
				t.Error(err)
			}
		})
	}
	fleet.Wait()
	eventually(t, "the sweep is over", func() bool { return old.exists(old.layout.History(1)) })
	var calls int
	_, _ = fmt.Sscanf(old.raw.InfoMap(t.Context(), "commandstats").Item("Commandstats", "cmdstat_evalsha"), "calls=%d", &calls)
	if sweeps := calls / redisnode.Buckets; sweeps > 2*(1+int(time.Since(began).Seconds())) {
		t.Errorf("%d clients have sent %d sweeps in %v", clients, sweeps, time.Since(began))
	}
}

// If a client dies during the sweep of an upgrade, the next one must find no first record, and so sweep again.
func TestUpgradeEndsWithFirstRecord(t *testing.T) {
	t.Parallel()
	s := &site{Server: testbed.Redis(t, testbed.Own()), t: t, editor: noInfoInScripts}
	old := s.open(Options{NoQuarantine: true})
	n := openExactly(t, s.Addr(), &Options{Prefix: defaultPrefix})
	n.conn.Client.AddHook(s.editor())
	n.conn.Client.AddHook(redistest.Hook{Pipeline: func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		if len(cmds) > redisnode.Buckets/2 && old.exists(old.layout.History(0)) {
			t.Error("the first bucket has its record before the others")
		}
		return send()
	}})
	expect.NoError(t, n.check())
	eventually(t, "the sweep is over", func() bool { return old.exists(old.layout.History(1)) })
}

func TestSingleServerHasOneRecord(t *testing.T) {
	n := openDefault(t, testbed.Redis(t).Addr(), "")
	if keys := n.raw.Keys(t.Context(), n.opt.Prefix+":*").Val(); !slices.Equal(slices.Sorted(slices.Values(keys)), []string{n.layout.Version(), n.layout.History(0)}) {
		t.Errorf("the first call has written %q", keys)
	}
}
