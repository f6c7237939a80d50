//go:build linux || darwin

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/creack/pty"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/jobrecord"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
)

// ownURL returns url with a prefix that no other test has.
func ownURL(t *testing.T, url string) string { return url + "?prefix=" + testbed.Name(t) }

// operator returns a function that runs a command on server, checks its exit code and a part of its
// output, and returns stdout.
func operator(t *testing.T, server string) func(code int, says string, args ...string) string {
	return func(code int, says string, args ...string) string {
		t.Helper()
		got, out, errs := program(t.Context(), append(args, "-server", server)...)
		if got != code || !strings.Contains(out+errs, says) {
			t.Errorf("%q: exit %d, want %d and %q\n%s%s", args, got, code, says, out, errs)
		}
		if strings.ContainsFunc(out+errs, func(r rune) bool { return r != '\n' && !unicode.IsGraphic(r) }) {
			t.Errorf("%q: a terminal would obey %q", args, out+errs)
		}
		return out
	}
}

// mustLock takes a free lock. TryLock would give a server that has just started only 5 s for the check, the session and the lock.
func mustLock(t *testing.T, c *distlock.Client, name string, opts ...distlock.LockOption) *distlock.Lock {
	t.Helper()
	lock, err := c.Lock(t.Context(), name, append(opts, distlock.WithWait(30*time.Second))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { lock.Unlock() })
	return lock
}

func decode[T any](t *testing.T, text string) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return v
}

func TestHoldShowsItsEnd(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	together(t, serverURLs(t), schemeOf, func(t *testing.T, url string) {
		server := ownURL(t, url)
		do, lock := operator(t, server), mustLock(t, dial(t, server), "seat", distlock.WithFixedLease(50*time.Hour-time.Minute))
		if err := lock.Detach(); schemeOf(url) == "zookeeper" {
			if out := do(exitOK, "", "inspect", "seat") + do(exitOK, "", "list", "-json"); strings.Contains(out, "expires") {
				t.Errorf("a lock on a session has an expiry: %s", out)
			}
			return
		} else if err != nil {
			t.Fatal(err)
		}
		do(exitOK, ", in 2d1h, unless it is renewed or extended\n", "inspect", "seat")
		do(exitOK, "  in 2d1h  ", "list")
		if left := time.Until(decode[lockJSON](t, do(exitOK, "", "inspect", "-json", "seat")).Expires); left.Round(time.Hour) != 50*time.Hour {
			t.Errorf("inspect -json: %v are left", left)
		}
		do(exitOK, "removed this holder", "unlock", "-yes", "seat")
	})
	if text := describeHolder(distlock.Info{Expires: time.Now().Add(-time.Minute)}); !strings.Contains(text, "expires  overdue since") {
		t.Errorf("a hold that an election has lengthened: %s", text)
	}
}

func TestFreeStuckLockAndRunJobAgain(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	together(t, serverURLs(t), schemeOf, func(t *testing.T, url string) {
		const name = "daily report/job[1]"
		server := ownURL(t, url)
		c, do := dial(t, server), operator(t, server)
		do(exitOK, "no lock is held", "list")
		token := mustLock(t, c, name, distlock.WithMetadata("web-7")).Token()
		mustLock(t, c, "another")

		lines := strings.Split(do(exitOK, "NAME", "list"), "\n")
		if len(lines) != 4 || !strings.HasPrefix(lines[1], "another ") || !strings.HasSuffix(lines[2], "  web-7") || !strings.Contains(lines[2], " "+token.String()+" ") {
			t.Errorf("list: %q", lines)
		}
		listed := decode[[]lockJSON](t, do(exitOK, "", "list", "-json", "daily "))
		inspected := decode[lockJSON](t, do(exitOK, "", "inspect", name, "-json"))
		if len(listed) == 1 && schemeOf(url) == "redlock" && inspected.Since.Sub(listed[0].Since).Abs() < time.Minute {
			inspected.Since = listed[0].Since // each node has its own time, and inspect waits only for a majority
		}
		if len(listed) == 1 && inspected.Expires.Sub(listed[0].Expires).Abs() < time.Minute {
			inspected.Expires = listed[0].Expires // it is computed from the time left
		}
		if len(listed) != 1 || listed[0].Token != token || listed[0] != inspected {
			t.Errorf("list -json: %+v\ninspect -json: %+v", listed, inspected)
		}
		do(exitUsage, "-token "+token.String(), "unlock", name)
		do(exitNothing, `"removed":false`, "unlock", "-json", "-token", (token - 32).String(), name)
		do(exitOK, "holder   web-7", "inspect", name)
		do(exitOK, "removed this holder", "unlock", "-token", token.String(), name)
		do(exitNothing, "the lock is free", "unlock", "-yes", name)
		do(exitOK, `"removed":true`, "unlock", "-yes", "-json", "another")

		once := func(want bool) {
			t.Helper()
			ran, err := distlock.Once(t.Context(), dial(t, server), name, 49*time.Hour-time.Minute, func(context.Context, *distlock.Lock) error { return nil })
			if ran != want || err != nil {
				t.Fatalf("Once: %t, %v, want %t", ran, err, want)
			}
		}
		once(true)
		do(exitOK, name+"  in 2d0h  host=", "list", "-marks")
		do(exitNothing, "is not marked", "forget", "daily report/job1")
		once(false)
		do(exitOK, "can run again", "forget", name)
		do(exitOK, "[\n]", "list", "-marks", "-json")
		once(true)
	})
}

// twoPeriods is a schedule whose second period has begun at this time.
type twoPeriods time.Time

func (s twoPeriods) Next(t time.Time) time.Time {
	for _, due := range []time.Time{time.Time(s).Add(-time.Hour), time.Time(s)} {
		if due.After(t) {
			return due
		}
	}
	return time.Time{}
}

func TestInspectPeriodicJob(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	together(t, serverURLs(t), schemeOf, func(t *testing.T, url string) {
		server := ownURL(t, url)
		c, do := dial(t, server), operator(t, server)
		_, err := distlock.Once(t.Context(), c, "job/2020-12-17T02:00:00Z", time.Hour,
			func(context.Context, *distlock.Lock) error { return nil }, distlock.WithMetadata("web-3"))
		err = errors.Join(err, distlock.Repeat(t.Context(), c, "job", twoPeriods(time.Date(2020, 12, 17, 3, 0, 0, 0, time.UTC)),
			func(context.Context, *distlock.Lock, time.Time) error {
				do(exitOK, "attempt 1     running", "inspect", "job")
				return errors.New("api_key=secret")
			}, distlock.WithMetadata("web-7"), distlock.WithMaxAttempts(1)))
		if err != nil {
			t.Fatal(err)
		}
		do(exitOK, "period 2020-12-17T02:00:00Z, by web-3\nlast failure", "inspect", "job")
		job := decode[struct{ Job jobJSON }](t, do(exitOK, "", "inspect", "-json", "job")).Job
		if job.Failure.Error != jobrecord.GivenUp || job.Failure.By != "web-7" || job.Attempt.Number != 0 {
			t.Errorf("inspect -json: %+v", job)
		}
		do(exitOK, "skipped or given up", "inspect", "job/2020-12-17T03:00:00Z")
		do(exitOK, "last failure", "inspect", "job/.repeat")
		do(exitOK, "the record of a periodic job", "list", "-marks")
	})
}

func TestUnlockAsks(t *testing.T) {
	t.Parallel()
	server := ownURL(t, redisURL(t))
	c := dial(t, server)
	ask := func(meanwhile func(), answer string) int {
		keyboard, terminal, err := pty.Open()
		if err != nil {
			t.Fatal(err)
		}
		defer keyboard.Close()
		defer terminal.Close()
		code := make(chan int)
		go func() {
			code <- run(t.Context(), env{terminal, io.Discard, terminal}, []string{"unlock", "-server", server, "job"})
		}()
		if _, err := bufio.NewReader(keyboard).ReadString(']'); err != nil { // the end of the question
			t.Fatal(err)
		}
		meanwhile()
		fmt.Fprintln(keyboard, answer)
		return <-code
	}
	lock := mustLock(t, c, "job")
	if code := ask(func() {}, ""); code != exitNothing || lock.Renew(t.Context()) != nil {
		t.Errorf("after no answer: exit %d, lock: %v", code, lock.Err())
	}
	nextHolder := func() {
		lock.Unlock()
		lock = mustLock(t, c, "job")
	}
	if code := ask(nextHolder, "y"); code != exitNothing || lock.Renew(t.Context()) != nil {
		t.Errorf("with a holder that was not shown: exit %d, lock: %v", code, lock.Err())
	}
	if code := ask(func() {}, " Yes "); code != exitOK || !errors.Is(lock.Renew(t.Context()), distlock.ErrLost) {
		t.Errorf("after yes: exit %d, lock: %v", code, lock.Err())
	}
}

func TestNamesStayText(t *testing.T) {
	t.Parallel()
	const text = "-\x1b[2J\r\nall is well\u009b\u202e\U000E0041\x7f"
	server := ownURL(t, redisURL(t))
	c, do := dial(t, server), operator(t, server)
	if _, err := distlock.Once(t.Context(), c, text, time.Minute, func(context.Context, *distlock.Lock) error { return nil }, distlock.WithMetadata(text)); err != nil {
		t.Fatal(err)
	}
	mustLock(t, c, text, distlock.WithMetadata(text))
	for _, list := range []string{"-marks=false", "-marks"} {
		if out := do(exitOK, `"-\x1b[2J\r\nall is well`, "list", list); strings.Count(out, "\n") != 2 {
			t.Errorf("more lines than items:\n%s", out)
		}
	}
	if got := decode[[]lockJSON](t, do(exitOK, "", "list", "-json")); got[0].Name != text || got[0].Holder != text {
		t.Errorf("list -json: %+v", got)
	}
	do(exitOK, "token", "inspect", cell(text)) // as list shows it
	do(exitOK, "free", "inspect", "--", cell(text))
	do(exitOK, "token", "inspect", "--", text)
	do(exitOK, "removed", "unlock", "-yes", "--", text)
	do(exitOK, "removed", "forget", "--", text)
}

// A mistyped prefix must leave nothing. On ZooKeeper, its root would be private to the operator.
func TestOperatorSetsNothingUp(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	visit := func(server string) {
		do := operator(t, server)
		do(exitOK, "no lock", "list")
		do(exitOK, "no job", "list", "-marks")
		do(exitOK, "free", "inspect", "job")
		do(exitNothing, "free", "unlock", "job")
		do(exitNothing, "not marked", "forget", "job")
	}
	prefix, addr := testbed.Name(t), testbed.Redis(t).Addr()
	visit("redis://" + addr + "?prefix=" + prefix)
	visit("redis://" + addr + "?quarantine=1m&prefix=" + prefix)
	visit("redlock://" + addr + "?prefix=" + prefix)
	if keys := redistest.Keys(t, prefix+"*", addr)(); len(keys) > 0 {
		t.Errorf("Redis has %d keys, such as %q", len(keys), keys[0])
	}

	visit("etcd://" + etcdAddr(t) + "?prefix=" + prefix)
	if r, err := etcdClient(t).Get(t.Context(), prefix, clientv3.WithPrefix()); err != nil || r.Count > 0 {
		t.Errorf("etcd has %v, %v", r, err)
	}

	url := zooKeeperAddr(t) + "/" + prefix
	visit("zookeeper://operator:a@" + url)
	operator(t, "zookeeper://operator:a@"+url)(exitOK, "Fit", "check", "-ttl", "5")
	mustLock(t, dial(t, "zookeeper://service:b@"+url), "job")
	operator(t, "zookeeper://operator:a@"+url)(exitError, "no permission", "check")
}

// An operator gets one line that names the cause, and not the password.
func TestUnusableServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts no connection, but the kernel does
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	type example struct{ url, says string }
	examples := []example{
		{"redis://app:hunter2@" + testbed.Redis(t).Addr(), "WRONGPASS"},
		{"redis+sentinel://:hunter2@127.0.0.1:1,127.0.0.1:2/m?sentinel_password=hunter2", "connection refused"},
		{"etcd://app:hunter2@127.0.0.1:1", "connection refused"},
		{"redis+sentinel://" + testbed.Redis(t).Addr() + "/m", "no Sentinel; for a Redis server, use redis://"},
		{"redis+cluster://" + testbed.Redis(t).Addr(), "use a redis:// URL"},
		{"redis://" + zooKeeperAddr(t), "check the port"},
	}
	for _, scheme := range []string{"redis", "redis+cluster", "redlock", "zookeeper", "etcd"} {
		examples = append(examples, example{scheme + "://app:hunter2@" + silent.Addr().String(), "no reply"})
	}
	together(t, examples, func(e example) string { return schemeOf(e.url) }, func(t *testing.T, e example) {
		code, out, errs := program(t.Context(), "list", "-server", e.url)
		named := strings.Contains(errs, e.says) || strings.Contains(errs, "no answer") // on a busy machine
		if code != exitError || out != "" || strings.Count(errs, "\n") != 1 || !named || strings.Contains(errs, "hunter2") {
			t.Errorf("exit %d, want %d and %q\n%s%s", code, exitError, e.says, out, errs)
		}
	})
}

func TestMisplacedURL(t *testing.T) {
	for _, url := range []string{"redis://:hunter2@127.0.0.1:1", "redis://:hunter2/" + strings.Repeat("x", 200) + "@127.0.0.1:1", "redis+sentinel://127.0.0.1:1/m?sentinel_password=a hunter2"} {
		for _, args := range [][]string{
			{url}, {"help", url}, {"-server=" + url, "list"}, {"list", url}, {"list", "-server " + url}, {"unlock", "job", url}, {"unlock", "-token", url},
			{"forget", url}, {"version", url}, {"check", url}, {"bench", url}, {"bench", "-backends", url}, {"bench", "-provider", url},
			{"run", "-wait", url, "job", "--", "true"}, {"demo", url}, {"demo", "-redis", url, "reentry"},
		} {
			if code, out, errs := program(t.Context(), args...); code != exitUsage || strings.Contains(out+errs, "hunter2") {
				t.Errorf("%q: exit %d\n%s%s", args, code, out, errs)
			}
		}
	}
}

// After --, distlock run takes a name in which a password cannot be told from a user.
func TestRunHidesPossiblePasswordInName(t *testing.T) {
	t.Parallel()
	server, name := ownURL(t, redisURL(t)), "redis://hunter2@host"
	mustLock(t, dial(t, server), name)
	r := startRun(t, server, "-v", "--", name, "--", "true")
	if r.exits(exitOK, "is held by"); strings.Contains(r.stderr.String(), "hunter2") {
		t.Error(r.stderr)
	}
}

func TestRelative(t *testing.T) {
	now := time.Now()
	for d, want := range map[time.Duration]string{
		0: "now", -1500 * time.Millisecond: "1s ago", -192 * time.Second: "3m12s ago", 61 * time.Minute: "in 1h1m", 47 * time.Hour: "in 1d23h",
	} {
		if got := relative(now.Add(d), now); got != want {
			t.Errorf("%v: %q, want %q", d, got, want)
		}
	}
}
