//go:build deployments

package deployments

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"example.com/distlock"
)

func TestFailover(t *testing.T) {
	var results table
	defer results.print()
	test := func(t *testing.T, r row, d deployment) {
		version := d.version(t)
		for i, f := range d.failovers() {
			if i > 0 {
				d.heal(t)
			}
			t.Run(f.name, func(t *testing.T) {
				m := &measurement{deployment: r.name, version: version, failover: f.name}
				defer results.add(t, m)
				testFailover(t, d, f, m)
			})
		}
	}

	// The outage and the quarantines mostly wait, so they run beside the rows.
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() { t.Run("etcd-outage", testEtcdOutage) })
	for _, r := range []row{{"sentinel-quarantine", sentinel(redisSetup{acl: "redis"})}, {"cluster-quarantine", cluster(redisSetup{acl: "cluster"})}} {
		waiting.Go(func() { t.Run(r.name, func(t *testing.T) { test(t, r, pausingDeployment{r.start(t)}) }) })
	}
	eachRow(t, 4, func(t *testing.T, r row) {
		d := r.start(t)
		switch d.(type) {
		case sentinelDeployment, haproxyDeployment, clusterDeployment, *postgresDeployment:
			d.(quarantiner).turnQuarantineOff() // the pause after a promotion would hide how soon the Clients recover
		}
		if d, ok := d.(*postgresDeployment); ok {
			d.outlastLoginRetry()
		}
		test(t, r, d)
	})
}

// A pausingDeployment is Sentinel or a Cluster with the default quarantine. A promotion counts only when its pause is over.
type pausingDeployment struct{ deployment }

func (d pausingDeployment) failovers() []failover {
	all := d.deployment.failovers()
	for i, f := range all {
		all[i].begin = func(t testing.TB, name string) progress {
			p := f.begin(t, name)
			promoted := p.promoted
			p.promoted = func() {
				if promoted != nil {
					promoted()
				}
				time.Sleep(promotionPause)
			}
			return p
		}
		all[i].limits.firstCall = slack // the pause begins when the first Client finds the new primary
		all[i].limits.hotPause = slack
		all[i].limits.handOver = slack
	}
	return all
}

// testFailover causes a failover while one lock is held, a Client waits for it, and other Clients
// take turns on a hot name. The failover may add to this load.
func testFailover(t *testing.T, d deployment, f failover, m *measurement) {
	name := f.name
	held, err := d.open(t).Lock(t.Context(), name, distlock.WithWait(patience))
	must(t, err)
	defer held.Unlock()
	w := startWaiter(t, d, held)
	idle, freeName := d.open(t), d.neighbor(name, "free-"+name)
	_, err = timeLock(t.Context(), idle, freeName)
	must(t, err)
	hot := contend(t, d, d.neighbor(name, "hot-"+name), 4, f.load.exclusive)
	var batch *jobs
	if f.load.exclusive {
		batch = runJobs(t, d, "job-"+name, 3)
	}
	others := hold(t, d, "held-"+name, f.load.holders, f.load.spread)
	if !hot.waitRound() {
		t.Fatalf("the hot name does not go round before the failover; last error: %v", hot.lastError())
	}
	d.waitReplicated(t, name)
	// Another name, since the failover may lose the release of the first one.
	freeName = d.neighbor(name, "still-free-"+name)

	calm := time.Now()
	defer func() { m.longestPause = hot.longestPause(calm) }()
	if f.prepare != nil {
		f.prepare(t)
	}
	began := time.Now()
	progress := f.begin(t, name)
	if progress.promoted != nil {
		progress.promoted()
	}
	promoted := time.Now()
	m.promotion = promoted.Sub(began)

	// The checks run at the same time, so that one that fails slowly does not hide the others.
	var checks sync.WaitGroup
	defer checks.Wait()
	checks.Go(func() {
		var err error
		if m.firstCall, err = timeLock(t.Context(), idle, freeName); err != nil {
			t.Errorf("no call has succeeded for %v after the promotion: %v", m.firstCall, err)
		} else if m.firstCall > f.limits.firstCall {
			t.Errorf("the first call succeeded %v after the promotion; want at most %v", m.firstCall, f.limits.firstCall)
		}
	})
	// Until the failover is complete, a success may come from the old server.
	if progress.complete != nil {
		progress.complete()
	}
	checks.Go(func() {
		if !hot.waitRound() {
			t.Errorf("a Client has not got the hot name within %v; last error: %v", patience, hot.lastError())
		}
		if m.hotPause = hot.longestPause(promoted); m.hotPause > f.limits.hotPause {
			t.Errorf("the hot name stalled for %v after the promotion; want at most %v; last error: %v", m.hotPause, f.limits.hotPause, hot.lastError())
		}
	})
	checks.Go(func() { others.checkRenewed(t, ttlOf(t, d), "after the failover") })
	observer := d.open(t)
	for range f.limits.failedStarts {
		if observer.Ping(t.Context()) == nil {
			break
		}
	}
	checkStillHeld(t, observer, held)
	w.checkHandOver(t, held, f.limits.handOver)
	if batch != nil {
		batch.checkProgress(t)
	}
	checks.Wait()

	if progress.rejoined != nil {
		progress.rejoined()
		if !hot.waitRound() {
			t.Errorf("the hot name does not go round after the server has rejoined; last error: %v", hot.lastError())
		}
		if !t.Failed() { // a lock that was lost above would be reported again
			others.checkStillHeld(t, d)
		}
	}
}

// timeLock measures how long it takes to acquire a free lock.
func timeLock(ctx context.Context, c *distlock.Client, name string) (time.Duration, error) {
	began := time.Now()
	lock, err := c.Lock(ctx, name, distlock.WithWait(patience))
	took := time.Since(began)
	if err == nil {
		_ = lock.Unlock() // the failover may have lost this lock
	}
	return took, err
}

func checkStillHeld(t *testing.T, observer *distlock.Client, held *distlock.Lock) {
	var err error
	within(patience, func() bool {
		err = held.Renew(t.Context())
		return err == nil || errors.Is(err, distlock.ErrLost)
	})
	if err != nil {
		t.Fatalf("a replicated lock cannot be renewed after the failover: %v", err)
	}
	info, err := observer.Inspect(t.Context(), held.Name())
	must(t, err)
	if !info.Held || info.Token != held.Token() {
		t.Fatalf("after the failover, Inspect returns %+v; want the holder with token %v", info, held.Token())
	}
}

// waiter is a Client that waits for a held lock.
type waiter struct {
	done chan struct{} // closed when Lock has returned
	lock *distlock.Lock
	err  error
}

// startWaiter returns when the new Client waits.
func startWaiter(t *testing.T, d deployment, held *distlock.Lock) *waiter {
	waiting := make(chan struct{})
	announce := sync.OnceFunc(func() { close(waiting) })
	c := d.open(t, distlock.WithObserver(func(_ context.Context, e distlock.Event) {
		if e.Kind == distlock.EventWaiting && e.Err == nil {
			announce()
		}
	}))
	w := &waiter{done: make(chan struct{})}
	go func() {
		defer close(w.done)
		if w.lock, w.err = c.Lock(t.Context(), held.Name()); w.err != nil {
			return
		}
		if held.Err() == nil {
			t.Errorf("two holders at once: the waiter has token %v while the holder has %v", w.lock.Token(), held.Token())
		}
		_ = w.lock.Unlock() // only the grant matters
	}()
	t.Cleanup(func() { <-w.done })
	select {
	case <-waiting:
	case <-w.done:
		t.Fatalf("Lock has returned without waiting: %v", w.err)
	case <-time.After(patience):
		t.Fatal("the waiter does not reach the server")
	}
	return w
}

// checkHandOver releases the held lock, and checks that the waiter gets it.
func (w *waiter) checkHandOver(t *testing.T, held *distlock.Lock, limit time.Duration) {
	select {
	case <-w.done:
		t.Fatalf("the waiter's Lock has returned before Unlock: %v", w.err)
	default:
	}
	must(t, held.Unlock())
	released := time.Now()
	select {
	case <-w.done:
		must(t, w.err)
	case <-time.After(patience):
		t.Fatalf("the waiter has not got the lock within %v after Unlock", patience)
	}
	if took := time.Since(released); took > limit {
		t.Errorf("the waiter got the lock %v after Unlock; want at most %v", took, limit)
	}
	if w.lock.Token() <= held.Token() {
		t.Errorf("tokens out of order: %v after %v", w.lock.Token(), held.Token())
	}
}
