package conformance

import (
	"context"
	"errors"
	"testing"
	"time"

	"example.com/distlock/internal/serverurl"
)

// RunURL runs the cases as subtests on the servers that a URL names. [distlock.Open] describes the
// URLs; the test must import the backend. If areas are given, RunURL runs only their cases. If the
// servers cannot be used at the start, it fails once, within seconds.
//
// The servers may be in production. The cases work under a random prefix inside the URL's, so they
// need no more permissions than your locks, and cannot touch them. Partitions and delays happen
// inside this process. RunURL leaves out the cases that restart a server, change credentials or start
// a process. Except on Redis it runs fewer cases at once. ZooKeeper, etcd and PostgreSQL need about 30
// connections. Make sure that they are free: only distlock check -conformance asks the server.
//
// On Redis, the URL's prefix may have at most 46 bytes, and the cleanup and each list or count walk through all keys.
// If a list is refused or takes over 2 s, the cases that list or count do not run. A case that a stall has
// spoiled runs again, as in [Run].
//
// On ZooKeeper, one case waits until the server removes empty directories, which it does once a minute by default.
// If only these are left after 90 s, the case passes, and the log says that the server keeps them.
//
// At the end RunURL removes all that it has written, also after a failure, and before go test's
// -timeout would end the process. Leases without keys, and some keys on a Redis that does not allow
// SCAN, expire within three minutes. If the process is killed, even by Ctrl-C, keys stay. The log
// names their prefix.
//
// A driver from [distlock.Register], such as that of PostgreSQL, must keep prefixes apart. If the URL has a
// port and no areas are given, it must also connect through Config.Dial. The cases that take a lock from its
// holder run only on an Inspector without sessions. At the end, RunURL removes the marks of a Lister, and
// leaves the rest to expire.
//
// The TTL is at least 2 s, or 4 s on a backend with sessions. It grows to 60 round trips, and to what the
// server grants.
// RunURL ignores the URL's ttl. It turns the quarantine off if the prefix of each case would begin with a pause, as it
// does with a chosen length, or on a server that was flushed or promoted. The log says so.
func RunURL(t *testing.T, url string, areas ...string) {
	t.Helper()
	u, err := serverurl.Parse(url)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	if end, ok := t.Deadline(); ok {
		var cancel context.CancelFunc
		early := end.Add(-min(time.Until(end)/2, 30*time.Second))
		ctx, cancel = context.WithDeadlineCause(ctx, early, errors.New("go test's -timeout is near"))
		defer cancel()
	}
	r, err := newURLRun(ctx, u, areas)
	if err != nil {
		t.Fatal(err)
	}
	for _, note := range r.notes {
		t.Log(note)
	}
	notes, err := r.run(ctx, func(ctx context.Context, c Case, trials func(testing.TB)) (passed bool) {
		return t.Run(c.Name, func(t *testing.T) {
			defer func() {
				if ctx.Err() == nil { // otherwise a failure says nothing about the server
					c.logRule(t)
				}
			}()
			trials(t)
		})
	})
	for _, note := range notes {
		t.Log(note)
	}
	if t.Failed() && u.Scheme.Opaque {
		t.Log(`if you are writing this driver, mend the cases of the area "driver" first, since the others depend on them`)
	}
	if err != nil {
		t.Fatal(err)
	}
}
