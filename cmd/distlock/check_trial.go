package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisnode"
)

// A trial makes real calls, to find out what the user may do and how long it takes.
type trial struct {
	client *distlock.Client
	driver driver.Driver
	name   string // of its lock
}

// trialName returns a name that neither a user nor another check has. Redis keeps a counter for each
// bucket of names for ever, so all trials use the same bucket.
func trialName() string {
	base := "distlock-check-" + rand.Text()
	for i := 0; ; i++ {
		if name := fmt.Sprint(base, "-", i); redisnode.Bucket(name) == 0 {
			return name
		}
	}
}

func (t trial) run(ctx context.Context, ttl time.Duration) []admin.Finding {
	var findings []admin.Finding
	what := "a lock with its release"
	took, err := median(ctx, t.cycle)
	if pause := quarantine.In(err); pause != nil { // TryLock has waited if it is brief
		findings = append(findings,
			admin.OK.Finding("permissions", "the server accepts the commands that locks need"),
			admin.Note.Finding("quarantine", "the trial got no lock: none is granted for another %v, since %s", admin.Seconds(pause.Left), pause.Cause))
		what = "an inspection"
		took, err = median(ctx, t.inspect)
	} else if err == nil {
		findings = append(findings, admin.OK.Finding("permissions", "locking, unlocking and inspecting work"))
	}
	if err != nil {
		return append(findings, admin.Failure.Finding("locking", "%v", withoutOp(err)))
	}
	return slices.Concat(findings, t.list(ctx), []admin.Finding{auditRoundTrip(what, took, ttl)})
}

func (t trial) cycle(ctx context.Context) error {
	lock, err := t.client.TryLock(ctx, t.name)
	if err != nil {
		return err
	}
	return lock.Unlock()
}

func (t trial) inspect(ctx context.Context) error {
	_, err := t.client.Inspect(ctx, t.name)
	return err
}

// list asks the driver for one page. Client.Locks would go through all keys of a Redis server.
func (t trial) list(ctx context.Context) []admin.Finding {
	lister, ok := t.driver.(driver.Lister)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	if _, _, err := lister.Locks(t.name)(ctx); err != nil {
		return []admin.Finding{admin.Note.Finding("listing", "locks do not need it, but it fails: %v", err)}
	}
	return []admin.Finding{admin.OK.Finding("listing", "works")}
}

// median returns the usual duration of call. The first call may also open a session.
func median(ctx context.Context, call func(context.Context) error) (time.Duration, error) {
	var took [5]time.Duration
	for i := range took {
		once, cancel := context.WithTimeout(ctx, answerTimeout)
		began := time.Now()
		err := call(once)
		took[i] = time.Since(began)
		if cancel(); err != nil {
			return 0, err
		}
	}
	slices.Sort(took[:])
	return took[len(took)/2], nil
}

// auditRoundTrip wants time for several attempts between two renewals.
func auditRoundTrip(what string, took, ttl time.Duration) admin.Finding {
	const topic, share = "round-trip", 10
	text := fmt.Sprintf("%s takes %.1f ms", what, took.Seconds()*1000)
	if took > ttl/share {
		return admin.Warning.Finding(topic, "%s, over a tenth of the TTL, so a short delay can lose a lock", text).
			WithFix("put `ttl=%v` in the URL, or use a closer server", admin.Seconds(2*share*took))
	}
	return admin.OK.Finding(topic, "%s", text)
}
