//go:build deployments

package deployments

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
)

// chosenPause is much shorter than the TTL, so holders must stop before their leases end.
const chosenPause = 10 * time.Second

var chosenQuarantine = fmt.Sprint("quarantine=", chosenPause)

// lostWriteCases let servers lose a held lock, and a rival ask for it.
func lostWriteCases() cases {
	all := cases{
		"moved-address":                 testMovedAddress,
		"long-ttl":                      func(t *testing.T) { testLongLease(t, distlock.WithTTL(time.Hour)) },
		"long-fixed-lease":              func(t *testing.T) { testLongLease(t, distlock.WithFixedLease(time.Hour)) },
		"redis,old-primary":             siteSetup{}.testOldPrimaryGoesOn,
		"redis,6.0,old-primary":         siteSetup{program: redis60}.testOldPrimaryGoesOn,
		"sentinel,planned":              func(t *testing.T) { testPlannedFailover(t, "") },
		"sentinel,planned,quarantine=0": func(t *testing.T) { testPlannedFailover(t, noQuarantine) },
	}
	for _, e := range []event{emptyRestart, slowRestart, flush} {
		for _, s := range []siteSetup{{}, {redlock: true}} {
			all[s.name(string(e), "distant-holder", "local-rival")] = func(t *testing.T) { s.testLocalRival(t, e) }
		}
	}
	for _, l := range losses() {
		all[l.name()] = l.test
	}
	for _, params := range []string{"", chosenQuarantine, noQuarantine} {
		suffix := strings.TrimSuffix(","+params, ",")
		all["sentinel,killed"+suffix] = func(t *testing.T) { testKilledPrimary(t, params) }
		all["cluster,killed"+suffix] = func(t *testing.T) { testKilledShard(t, params) }
		all["redlock,one-node"+suffix] = siteSetup{redlock: true, params: params}.testOneNodeEmptied
	}
	return all
}

// An event makes a majority of a site's servers lose a lock.
type event string

const (
	emptyRestart event = "empty-restart"
	slowRestart  event = "slow-restart" // empty, and long enough for clients to slow down their attempts to connect
	oldSnapshot  event = "old-snapshot"
	flush        event = "flush"
	promotion    event = "promotion" // of a replica that lags
)

// A loss is an event at a site. In the worst case, which is the zero value, the holder is cut off and so learns nothing
// before its deadline, and the rival has never seen the servers.
type loss struct {
	site                siteSetup
	event               event
	reachable, oldRival bool
}

func losses() (all []loss) {
	for _, e := range []event{emptyRestart, oldSnapshot, flush, promotion} {
		for _, s := range []siteSetup{{}, {loopback: true}} {
			all = append(all, loss{s, e, false, false}, loss{s, e, false, true}, loss{s, e, true, false}, loss{s, e, true, true})
		}
		all = append(all, loss{site: siteSetup{noInfoInScripts: true}, event: e, oldRival: true})
		for _, s := range []siteSetup{{noInfoInScripts: true}, {program: redis60}, {rules: releasedRules}, {params: chosenQuarantine}, {params: noQuarantine}} {
			all = append(all, loss{site: s, event: e})
		}
		if e != promotion {
			all = append(all, loss{site: siteSetup{redlock: true}, event: e}, loss{site: siteSetup{redlock: true, params: noQuarantine}, event: e})
		}
	}
	for _, s := range []siteSetup{
		{program: redis8}, {program: valkey}, {redlock: true, program: redis60},
		{policy: "volatile-lru", rules: releasedRules}, {policy: "volatile-lru", rules: releasedRules, redlock: true},
		{loopback: true, params: chosenQuarantine},
	} {
		all = append(all, loss{site: s, event: emptyRestart})
	}
	localNodes := siteSetup{redlock: true, loopback: true}
	all = append(all,
		loss{site: siteSetup{loopback: true}, event: slowRestart, reachable: true},
		loss{site: siteSetup{redlock: true}, event: flush, oldRival: true},
		loss{site: localNodes, event: emptyRestart, reachable: true},
		loss{site: localNodes, event: emptyRestart, oldRival: true},
		loss{site: localNodes, event: flush, reachable: true})
	return slices.DeleteFunc(all, loss.undecidable)
}

// undecidable reports whether the rival sees the same as a test suite on its own server, and no holder can tell it more.
// The default quarantine promises nothing then.
func (l loss) undecidable() bool {
	return l.site.loopback && l.site.params == "" && !l.reachable && (l.event == flush || l.event == emptyRestart && !l.oldRival)
}

func (l loss) name() string {
	return l.site.name(string(l.event), map[bool]string{true: "reachable-holder"}[l.reachable], map[bool]string{true: "old-rival"}[l.oldRival])
}

func (l loss) test(t *testing.T) {
	var s *site
	var replica *testbed.Server
	pause := usualPause
	if l.event == promotion {
		s, replica = l.site.startPair(t)
		pause = promotionPause
	} else {
		s = l.site.start(t)
	}
	if !s.loopback && s.params == "" {
		s.age()
	}
	holder, rival := s.open(), s.open()
	must(t, take(t, holder.Client, "earlier").Unlock())
	if l.oldRival {
		must(t, take(t, rival.Client, "earlier too").Unlock())
	}

	switch l.event {
	case oldSnapshot:
		do(t, s.servers, "SAVE")
	case promotion:
		waitInSync(t, s.servers[0], replica)
		replica.Link().Cut()
	default:
	}
	held := take(t, holder.Client, "job")
	if s.redlock && s.params == noQuarantine { // or a late request could bring the lock back
		s.waitAllHave("job")
	}
	if !l.reachable {
		holder.link.Cut()
	}
	s.suffer(l.event, replica)
	checkLoss(t, s.params, held, rival.Client, pause)
}

// The rival is on the servers' machine, and so would count them as new. The holder is elsewhere, and is never cut off.
func (setup siteSetup) testLocalRival(t *testing.T, e event) {
	s := setup.start(t).age()
	holder := s.open()
	holder.link.Delay(10 * time.Millisecond)
	held := take(t, holder.Client, "job")
	s.waitAllHave("job")
	s.suffer(e, nil)
	setup.loopback = true
	checkOneHolder(t, held, setup.on(t, s.servers...).open().Client, usualPause)
}

// suffer lets an event happen to a majority of the servers. Only a promotion needs a replica.
func (s *site) suffer(e event, replica *testbed.Server) {
	t := s.t
	for _, server := range s.majority() {
		switch e {
		case emptyRestart, oldSnapshot:
			server.Restart(t, e == oldSnapshot)
		case slowRestart:
			server.Kill(t)
			time.Sleep(8 * time.Second)
			server.Restart(t, false)
		case flush:
			must(t, admin(t, server).FlushAll(t.Context()).Err())
		case promotion:
			server.Kill(t)
			replica.Promote(t)
			s.move(replica)
		}
	}
}

// checkLoss checks what a rival gets with these parameters of its URL. pause is that of the default.
func checkLoss(t *testing.T, params string, held *distlock.Lock, rival *distlock.Client, pause time.Duration) {
	t.Helper()
	switch params {
	case noQuarantine:
		checkTwoHolders(t, held, rival)
	case chosenQuarantine:
		checkOneHolder(t, held, rival, chosenPause)
	default:
		checkOneHolder(t, held, rival, pause)
	}
}

// waitInSync waits until a replica has all that its primary has written so far.
func waitInSync(t testing.TB, primary, replica *testbed.Server) {
	key := testbed.Name(t)
	must(t, admin(t, primary).Set(t.Context(), key, "", 0).Err())
	c := admin(t, replica)
	eventually(t, "the replica has caught up", func() bool { return c.Exists(t.Context(), key).Val() == 1 })
}

// waitAllHave waits until each server has a lock. Redlock grants it as soon as a majority has.
func (s *site) waitAllHave(name string) {
	for _, server := range s.servers {
		c := admin(s.t, server)
		eventually(s.t, server.Addr()+" has the lock", func() bool { return len(c.Keys(s.t.Context(), "*:lock:"+name).Val()) > 0 })
	}
}

// The holder reaches only two of three nodes, so the loss of one is enough.
func (setup siteSetup) testOneNodeEmptied(t *testing.T) {
	s := setup.start(t)
	holder := s.openWithout(s.servers[2])
	held := take(t, holder.Client, "job")
	holder.link.Cut()
	s.servers[1].Restart(t, false)
	checkLoss(t, s.params, held, s.open().Client, usualPause)
}

func testKilledPrimary(t *testing.T, params string) {
	d := sentinel(redisSetup{})(t).(sentinelDeployment)
	loseInFailover(t, d.url(t), params, d.set, d.set.Primary(t))
}

func testKilledShard(t *testing.T, params string) {
	d := cluster(redisSetup{})(t).(clusterDeployment)
	rival := loseInFailover(t, d.url(t), params, d.set, d.set.Primary(t, d.key("", "job")))
	ctx, cancel := context.WithTimeout(t.Context(), slack)
	defer cancel()
	for i := range 50 { // the other buckets have had their pause at about the same time
		must(t, distlock.Do(ctx, rival, fmt.Sprint("other", i), doNothing))
	}
}

// loseInFailover kills the primary old, which has granted a lock that its replicas lack.
func loseInFailover(t *testing.T, url, params string, set replicated, old *testbed.Server) (rival *distlock.Client) {
	url += "&" + params
	holder := openLinked(t, url)
	must(t, take(t, holder.Client, "job").Unlock())
	set.WaitReplicated(t)
	old.StopReplication(t)
	held := take(t, holder.Client, "job")
	holder.link.Cut()
	old.Kill(t)
	set.WaitPromotion(t, old)
	rival = openLinked(t, url).Client
	checkLoss(t, params, held, rival, promotionPause)
	return rival
}

// The holder misses the switch. The old primary grants the lock after the promotion, and renews it until it is demoted.
func testPlannedFailover(t *testing.T, params string) {
	d := sentinel(redisSetup{})(t, testbed.DetectionTime(6*time.Second)).(sentinelDeployment)
	old := d.set.Primary(t)
	holder := siteSetup{params: params}.on(t, old).open()
	must(t, take(t, holder.Client, "earlier").Unlock())
	d.set.Failover(t)
	d.set.WaitPromotion(t, old)
	held, err := holder.TryLock(t.Context(), "job")
	must(t, err)
	rival := openLinked(t, d.url(t)+"&"+params)
	if params == noQuarantine {
		checkTwoHolders(t, held, rival.Client)
		return
	}
	_, err = rival.TryLock(t.Context(), "job")
	checkPaused(t, err)
	within(patience, func() bool {
		time.Sleep(200 * time.Millisecond)
		return held.Renew(t.Context()) != nil
	})
	holder.link.Cut()
	checkOneHolder(t, held, rival.Client, promotionPause)
}

// The address moves to a server that has been running for long. Only a rival that knew the former one can notice.
func testMovedAddress(t *testing.T) {
	s, next := siteSetup{}.start(t), siteSetup{}.start(t).age()
	holder, rival := s.open(), s.open()
	held := take(t, holder.Client, "job")
	checkAtOnce(t, rival.Client, "earlier")
	holder.link.Cut()
	s.move(next.servers[0])
	s.servers[0].Kill(t)
	checkOneHolder(t, held, rival.Client, usualPause)
}

// The rival has the default TTL, and knows nothing of the holder's.
func testLongLease(t *testing.T, lease distlock.LockOption) {
	s := siteSetup{}.start(t).age()
	holder := s.open()
	held, err := holder.TryLock(t.Context(), "job", lease)
	must(t, err)
	if within(usualPause+slack, func() bool { return held.Err() != nil }) {
		t.Fatalf("lost on a healthy server: %v", held.Err())
	}
	holder.link.Cut()
	s.servers[0].Restart(t, false)
	checkOneHolder(t, held, s.open().Client, usualPause)
	if err := held.Err(); !errors.Is(err, distlock.ErrLost) || !strings.Contains(err.Error(), "quarantine=") {
		t.Errorf("the holder got %v, want a loss that names quarantine=", err)
	}
}

// The holder follows a planned failover. The rival stays with the old primary, where the lock expires.
func (setup siteSetup) testOldPrimaryGoesOn(t *testing.T) {
	const ttl = 9 * time.Second
	s, replica := setup.startPair(t)
	old, holder := s.servers[0], s.age().open()
	held := take(t, holder.Client, "job", distlock.WithTTL(ttl))
	waitInSync(t, old, replica)
	replica.Promote(t)
	s.move(replica)
	holder.link.Reset()

	_, err := setup.on(t, old).open().Lock(t.Context(), "job", distlock.WithWait(promotionPause-usualPause))
	switch {
	case held.Err() != nil:
		t.Errorf("the failover has ended the lock: %v", held.Err())
	case err == nil:
		t.Error("two holders at once")
	case admin(t, old).Exists(t.Context(), redisnode.Layout{Prefix: "distlock"}.Lock("job")).Val() == 1:
		t.Error("the lock has not expired on the old primary, so the test proves nothing")
	}
}
