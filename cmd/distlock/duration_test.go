//go:build linux || darwin

package main

import (
	"log/slog"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestTimesInURL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	urls := []string{testbed.Postgres(t).PostgresURL()}
	for _, url := range serverURLs(t) {
		urls = append(urls, ownURL(t, url))
	}
	together(t, urls, schemeOf, func(t *testing.T, url string) {
		operator(t, url+"&ttl=1min")(exitOK, "", "list")

		const says = "ttl is read as 8h20m0s"
		url += "&ttl=30000"
		var log strings.Builder
		c, err := distlock.Open(t.Context(), url, distlock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		if err != nil {
			t.Fatal(err)
		}
		if c.Close(); strings.Count(log.String(), says) != 1 {
			t.Errorf("the log is %q, want %q once", &log, says)
		}
		operator(t, url)(exitOK, says, "list")
		startRun(t, url, testbed.Name(t), "--", "true").exits(exitOK, says)
		wantCheck(t, url, exitDangerous, "warning units")
	})
}

func TestTimesOfClientLibraries(t *testing.T) {
	t.Parallel()
	redis, postgres := redisURL(t), testbed.Postgres(t).PostgresURL()
	for url, says := range map[string]string{
		redis + "?read_timeout=1min&conn_max_lifetime=1d":            "",
		redis + "?dial_timeout=500":                                  "dial_timeout is read as 8m20s",
		postgres + "&connect_timeout=1min&pool_max_conn_lifetime=90": "",
		postgres + "&connect_timeout=5000":                           "connect_timeout is read as 1h23m20s",
	} {
		operator(t, url)(exitOK, says, "list")
	}
	operator(t, redis+"?quarantine=%20")(exitUsage, "quarantine has no value", "list")
	wantCheck(t, ownURL(t, "etcd://"+testbed.Etcd(t, 1).Addrs()[0])+"&ttl=1M", exitOK, "note units")
}

func TestTimesInFlags(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const says = "-ttl is read as 8h20m0s"
	server := ownURL(t, redisURL(t))
	startRun(t, server, "job", "-ttl", "30000", "--", "true").exits(exitOK, says)
	r := startRun(t, server, "-ttl", "3600", "-once", "2592000", "-max-time", "18000", "job", "--", "true")
	if r.exits(exitOK, ""); r.stderr.String() != "" {
		t.Errorf("cron would mail this: %s", r.stderr)
	}
	if out := operator(t, server)(exitDangerous, `"ttl_seconds": 30000`, "check", "-json", "-ttl", "30000"); !strings.Contains(out, says) {
		t.Errorf("no finding says %q:\n%s", says, out)
	}
	operator(t, "memory://")(exitOK, says, "bench", "-quiet", "-out=", "-workloads=reentry", "-ttl=30000", "-crash-ttl=1min", "-duration=0.1", "-warmup=1")
}
