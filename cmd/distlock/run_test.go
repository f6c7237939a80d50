//go:build linux || darwin

package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// holding is a command that runs until its stdin is closed.
var holding = []string{"--", "sh", "-c", "echo $$; read line; exit 0"}

func TestRunCommand(t *testing.T) {
	server, name := redisURL(t), testbed.Name(t)
	r := startRun(t, server, name, "--", "sh", "-c", `echo "$DISTLOCK_NAME $DISTLOCK_TOKEN"; read line; echo "end$line"; exit 3`)
	got := r.ready()
	info, err := dial(t, server).Inspect(t.Context(), name)
	if err != nil || got != name+" "+info.Token.String() {
		t.Errorf("name and token %q, want %q and %v (%v)", got, name, info.Token, err)
	}
	r.stdin.Close()
	if out := r.exits(3, ""); out != "end\n" {
		t.Errorf("output %q", out)
	}
	startRun(t, server, name, "--", "sh", "-c", "kill -9 $$").exits(128+9, "")
	startRun(t, server, name, "--", "/no/such/file").exits(exitNotFound, "no such file")
	startRun(t, server, name, "--", "/").exits(exitCannotRun, "permission denied")
	plain := writeFile(t, t.TempDir(), "plain", "")
	os.Chmod(plain, 0o644)
	r = newRun(t, server, name, "--", "plain")
	r.Env = append(r.Env, "PATH="+filepath.Dir(plain))
	r.start().exits(exitNotFound, "no such file")
	startRun(t, server, name, "--", "echo hi").exits(exitNotFound, "sh -c")
	startRun(t, server, name, "--", writeFile(t, t.TempDir(), "crlf", "#!/bin/sh\r\n")).exits(exitNotFound, "Windows line end")
	startRun(t, server, name, "--", "no-such-command").exits(exitNotFound, `"no-such-command": no such file or directory; give its full path`)
	startRun(t, server, name, "--", writeFile(t, t.TempDir(), "foreign", "\x7fELF\x00")).exits(exitCannotRun, "exec format error")
}

func TestRunDoesNotOverlap(t *testing.T) {
	t.Parallel()
	for backend, server := range map[string]func(*testing.T) string{
		"redis": redisURL,
		"etcd":  func(t *testing.T) string { return "etcd://" + testbed.Etcd(t, 1).Addrs()[0] },
	} {
		t.Run(backend, func(t *testing.T) {
			server, name := server(t), testbed.Name(t)
			first := startRun(t, server, append([]string{name}, holding...)...)
			first.ready()
			if out := startRun(t, server, name, "--", "echo", "overlap").exits(0, ""); out != "" {
				t.Errorf("two holders at once: %s", out)
			}
			startRun(t, server, "-v", name, "--", "echo").exits(0, "skipped: lock \""+name+"\" is held by \"host=")
			startRun(t, server, "-skip-code", "75", name, "--", "echo").exits(75, "")
			afterShortWait(func(wait string) *running {
				return startRun(t, server, "-wait", wait, "-skip-code", "75", name, "--", "echo")
			}).exits(exitHeld, "held")

			next := startRun(t, server, "-wait", "1m", name, "--", "echo", "next")
			first.stdin.Close()
			first.exits(0, "")
			if out := next.exits(0, ""); out != "next\n" {
				t.Errorf("output %q", out)
			}
		})
	}
}

func TestRunOnce(t *testing.T) {
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	once := func(command ...string) *running {
		return startRun(t, server, append([]string{"-v", "-once", "1m", name, "--"}, command...)...)
	}
	once("false").exits(1, "exit code 1") // the next one tries again
	if out := once("echo", "sent").exits(0, ""); out != "sent\n" {
		t.Errorf("output %q", out)
	}
	if out := once("echo", "sent").exits(0, "is done"); out != "" {
		t.Errorf("the command ran again: %s", out)
	}
	startRun(t, server, "-once", "1m", "-skip-code", "9", name, "--", "echo").exits(9, "")
	startRun(t, server, "-once", "200w", "-wait", "60", name, "--", "false").exits(0, "")
	startRun(t, server, "-once", "9000w", name, "--", "echo").exits(exitUsage, "-once must be between")
}

// A command that ends with 0 after a signal has probably not finished its work.
func TestRunOnceInterrupted(t *testing.T) {
	server, name := redisURL(t), testbed.Name(t)
	r := startRun(t, server, "-once", "1m", name, "--", "sh", "-c", "trap 'exit 0' TERM; echo ready; while :; do sleep 0.01; done")
	r.ready()
	r.Process.Signal(syscall.SIGTERM)
	r.exits(exitInterrupted, "not marked as done")
	if out := startRun(t, server, "-once", "1m", name, "--", "echo", "sent").exits(0, ""); out != "sent\n" {
		t.Errorf("output %q: the name was marked as done", out)
	}
}

// systemd sends SIGTERM to all processes of a service. The command may end before distlock gets it.
// distlock passes the signal on to the processes that the command has left behind.
func TestRunOnceInterruptedFirst(t *testing.T) {
	server, name := redisURL(t), testbed.Name(t)
	r := startRun(t, server, "-once", "1m", name, "--", "sh", "-c", `trap "exit 0" TERM
		(trap "echo child; exit" TERM; echo $$; while :; do sleep 0.01; done) &
		while :; do sleep 0.01; done`)
	pid := r.readyPid()
	for syscall.Kill(pid, syscall.SIGTERM) == nil {
		time.Sleep(time.Millisecond)
	}
	r.Process.Signal(syscall.SIGTERM)
	if out := r.exits(exitInterrupted, "not marked as done"); out != "child\n" {
		t.Errorf("output %q, want that of the child when it gets SIGTERM", out)
	}
}

// The next runs are skipped until the lock has expired, and nothing else tells the operator why.
func TestRunReportsAFailedReleaseOnce(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for code, says := range map[int]string{0: "unlock", 7: "may stay held"} {
		t.Run(strconv.Itoa(code), func(t *testing.T) {
			t.Parallel()
			proxy := testbed.Redis(t).Proxy(t)
			r := startRun(t, "redis://"+proxy.Addr(), testbed.Name(t), "--", "sh", "-c", "echo ready; read line; exit "+strconv.Itoa(code))
			r.ready()
			proxy.Cut()
			r.stdin.Close()
			if r.exits(code, says); strings.Count(r.stderr.String(), "\n") != 1 {
				t.Errorf("stderr %q, want one line", r.stderr)
			}
		})
	}
}

// The server may still hand the lock to the waiter that has gone.
func TestRunReportsAFailedReleaseAfterASignal(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := testbed.Etcd(t, 1), testbed.Name(t)
	holder, proxy := dial(t, "etcd://"+server.Addrs()[0]), server.Servers()[0].Proxy(t)
	lock, err := holder.Lock(t.Context(), name)
	expect.NoError(t, err)
	defer lock.Unlock()
	r := startRun(t, "etcd://"+proxy.Addr(), "-wait", "1m", name, "--", "true")
	expect.Within(20*time.Second, 10*time.Millisecond)(t, "the run waits", func() bool {
		info, err := holder.Inspect(t.Context(), name)
		return err == nil && info.Waiters == 1
	})
	proxy.Cut()
	r.Process.Signal(syscall.SIGTERM)
	r.exits(exitInterrupted, "may stay held")
}

// On ZooKeeper, a holder watches its node. So it need not wait for a renewal to learn of the loss.
func TestRunStopsAfterLoss(t *testing.T) {
	t.Parallel()
	server, name := "zookeeper://"+zooKeeperAddr(t), testbed.Name(t)
	r := startRun(t, server, append([]string{"-wait", "1m", name}, holding...)...)
	r.ready()
	c := dial(t, server)
	info, err := c.Inspect(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.ForceUnlock(t.Context(), name, info.Token); err != nil {
		t.Fatal(err)
	}
	r.exits(exitLost, "stopped the command: ")
}

// After a loss, the command gets SIGTERM and time to clean up.
func TestRunWarnsBeforeKill(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	proxy := testbed.Redis(t).Proxy(t)
	r := startRun(t, "redis://"+proxy.Addr(), "-ttl", "4s", "-wait", "1m", testbed.Name(t), "--", "sh", "-c", "trap 'echo warned' TERM; echo ready; while :; do sleep 0.05 & wait; done")
	r.ready()
	proxy.Cut()
	if line := r.ready(); line != "warned" {
		t.Errorf("output %q", line)
	}
	proxy.Heal() // distlock can now close its connections
	r.exits(exitLost, "stopped the command: ")
}

// The grace period may be much longer than the TTL, since the lock is renewed meanwhile. A command
// that was stopped is not done, whatever its exit code.
func TestRunMaxTime(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	r := startRun(t, server, "-ttl", "3s", "-once", "1m", "-max-time", "1s", "-grace", "1m", name, "--",
		"sh", "-c", "trap 'sleep 3; echo cleaned; exit 0' TERM; sleep 100 & wait")
	if out := r.exits(exitMaxTime, "after -max-time 1s"); out != "cleaned\n" {
		t.Errorf("output %q", out)
	}
	if out := startRun(t, server, "-once", "1m", "-max-time", "1h", name, "--", "echo", "again").exits(0, ""); out != "again\n" {
		t.Errorf("output %q", out)
	}
	// By default, the grace period would be ten minutes here.
	startRun(t, server, "-ttl", "1h", "-max-time", "0.2", "-grace", "0.1", name, "--", "sh", "-c", "trap '' TERM; sleep 100").exits(exitMaxTime, "-max-time")
}

// When the command has ended after a signal, those that are cleaning up get no second signal. Those
// outside its group get their first.
func TestRunSignalsLeftoversOnce(t *testing.T) {
	if _, err := exec.LookPath("setsid"); err != nil || runtime.GOOS != "linux" {
		t.Skip("needs Linux, and the command setsid")
	}
	step := writeFile(t, t.TempDir(), "step", `n=-1; trap 'echo $1; n=$2' TERM; echo ready; while [ $((n-=1)) != 0 ]; do sleep 0.05 & wait; done`)
	r := startRun(t, redisURL(t), "-grace", "1m", testbed.Name(t), "--", "sh", "-c", `sh $0 inside 10 & setsid sh $0 outside 1 & wait`, step)
	r.ready()
	r.ready()
	r.Process.Signal(syscall.SIGTERM)
	if out := r.exits(128+15, ""); !slices.Equal(slices.Sorted(strings.FieldsSeq(out)), []string{"inside", "outside"}) {
		t.Errorf("output %q", out)
	}
}

// distlock may be slow to notice a signal to its group, which the command has obeyed long before.
func TestRunOnceInterruptedWhileStopped(t *testing.T) {
	tier.Slow(t)
	r := startRun(t, redisURL(t), "-once", "1m", testbed.Name(t), "--", "sh", "-c", "trap 'exit 0' TERM; echo $$; while :; do sleep 0.05 & wait; done")
	pid := r.readyPid()
	r.stop()
	syscall.Kill(pid, syscall.SIGTERM)
	r.Process.Signal(syscall.SIGTERM)
	time.Sleep(500 * time.Millisecond) // the fault under test
	r.Process.Signal(syscall.SIGCONT)
	r.exits(exitInterrupted, "not marked as done")
}

// distlock waits a moment for a signal that the command may have obeyed. Time in which it is stopped
// must not count.
func TestRunOnceStoppedAfterTheCommand(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	together(t, []int{1, 2, 3, 4, 5, 6}, strconv.Itoa, func(t *testing.T, _ int) {
		r := startRun(t, redisURL(t), slices.Concat([]string{"-once", "1m", testbed.Name(t)}, holding)...)
		r.readyPid()
		ended := time.Now()
		r.stdin.Close()
		time.Sleep(30 * time.Millisecond) // into that moment, which lasts 100 ms
		r.stop()
		inTime := time.Since(ended) < 60*time.Millisecond
		r.Process.Signal(syscall.SIGTERM)
		time.Sleep(300 * time.Millisecond) // the fault under test
		r.Process.Signal(syscall.SIGCONT)
		if inTime {
			r.exits(exitInterrupted, "not marked as done")
		}
	})
}

func TestRunNested(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	nested := func(args ...string) *running {
		return startRun(t, server, slices.Concat([]string{name, "--", os.Args[0], "run"}, args, []string{"--", "printenv", nameVariable})...)
	}
	const says = "is held by the distlock run around this one"
	nested(name).exits(exitHeld, says)
	nested("-skip-code", "0", name).exits(0, says)
	nested("-skip-code", "3", name).exits(3, says)
	nested("-once", "1m", name).exits(exitHeld, says)
	afterShortWait(func(wait string) *running { return nested("-wait", wait, name) }).exits(exitHeld, says)
	nested(name+"/between", "--", os.Args[0], "run", name).exits(exitHeld, says)
	if out := nested(name+"/inner").exits(0, ""); out != name+"/inner\n" {
		t.Errorf("another name: output %q", out)
	}
	if out := nested("-server", server+"/2", name).exits(0, ""); out != name+"\n" {
		t.Errorf("another database: output %q", out)
	}
}

func TestRunBehindHungHolder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	mustLock(t, dial(t, server), name)
	skipped := func(flags string) *running {
		return startRun(t, server, append(strings.Fields(flags), name, "--", "false")...)
	}
	const says = "longer than -max-time 1ms allows"
	skipped("-max-time 1ms -grace 0").exits(exitHeld, says)
	skipped("-max-time 1ms -grace 0 -shared").exits(exitHeld, says)
	skipped("-max-time 1ms -grace 0 -skip-code 0").exits(0, says)
	skipped("-max-time 1ms -ttl 1h").exits(0, "") // the holder may be in its grace period
	skipped("-max-time 1h").exits(0, "")
	skipped("").exits(0, "")
}

func TestRunWaitsForEtcdWithPassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	proxy := testbed.Etcd(t, 1).Servers()[0].Proxy(t)
	proxy.Refuse()
	r := newRun(t, "etcd://app:made-up@"+proxy.Addr(), "-v", "-wait", "1m", testbed.Name(t), "--", "echo", "ran")
	r.Stderr = r.Stdout
	t.Log(r.start().ready()) // the first attempt has failed
	proxy.Heal()
	if out := r.exits(0, ""); !strings.Contains(out, "ran\n") {
		t.Errorf("output %q", out)
	}
}

func TestRunQuotesMetadata(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	if _, err := dial(t, server).Lock(t.Context(), name, distlock.WithMetadata("\x1b[2J\nall is well")); err != nil {
		t.Fatal(err)
	}
	const quoted = `"\x1b[2J\nall is well"`
	startRun(t, server, "-v", name, "--", "true").exits(0, quoted)
	afterShortWait(func(wait string) *running { return startRun(t, server, "-wait", wait, name, "--", "true") }).exits(exitHeld, quoted)
}

func TestRunTTLLimits(t *testing.T) {
	t.Parallel()
	zookeeper := "zookeeper://" + testbed.ZooKeeper(t, 1).Addrs()[0]
	if out := startRun(t, zookeeper, "-v", "-ttl", "60", "-wait", "1m", testbed.Name(t), "--", "echo", "ran").exits(0, "using -ttl 10s"); out != "ran\n" {
		t.Errorf("output %q", out)
	}
	startRun(t, "etcd://"+testbed.Etcd(t, 1).Addrs()[0], "-ttl", "15000w", testbed.Name(t), "--", "true").exits(exitUsage, "-ttl must be at most")
}

// The shell ends at once. The program that it has started needs a moment.
func TestRunPassesOnSignals(t *testing.T) {
	tier.Slow(t)
	server, name := redisURL(t), testbed.Name(t)
	file := filepath.Join(t.TempDir(), "cleaned")
	r := startRun(t, server, name, "--", "sh", "-c", `exec 2>&1
		sh -c "trap 'sleep 0.2; echo >`+file+`; exit' TERM; echo ready; while :; do sleep 0.01; done"; exit`)
	r.ready()
	r.Process.Signal(syscall.SIGTERM)
	// The wait is shorter than the TTL, so it succeeds only if distlock releases the lock.
	if _, err := dial(t, server).Lock(t.Context(), name, distlock.WithWait(10*time.Second)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Errorf("the lock was released before all processes had ended: %v", err)
	}
	r.exits(128+15, "")
}

func TestRunInterruptedWait(t *testing.T) {
	tier.Slow(t)
	server, name := "etcd://"+testbed.Etcd(t, 1).Addrs()[0], testbed.Name(t)
	c := dial(t, server)
	if _, err := c.Lock(t.Context(), name); err != nil {
		t.Fatal(err)
	}
	waiters := func(n int) func() bool {
		return func() bool {
			info, err := c.Inspect(t.Context(), name)
			return err == nil && info.Waiters == n
		}
	}
	for sig, want := range map[syscall.Signal]string{syscall.SIGHUP: "exit status 130", syscall.SIGINT: "signal: interrupt"} {
		r := startRun(t, server, "-v", "-wait", "1m", name, "--", "echo", "ran")
		eventually(t, "distlock waits", waiters(1))
		r.Process.Signal(sig)
		if out := r.exits(anyCode, "canceled"); out != "" || r.ProcessState.String() != want {
			t.Errorf("%v: %v, want %s; output %q", sig, r.ProcessState, want, out)
		}
		eventually(t, "nobody waits", waiters(0))
	}
}

// A waiter stays as long as somebody holds the lock, but not if the server has gone away.
func TestRunLosesServerDuringWait(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	servers := map[string]*testbed.Server{
		"redis": testbed.Redis(t), "etcd": testbed.Etcd(t, 1).Servers()[0], "zookeeper": testbed.ZooKeeper(t, 1).Servers()[0],
	}
	var cases [][2]string
	for scheme := range servers {
		cases = append(cases, [2]string{scheme, "-once=1m"}, [2]string{scheme, "-wait=6s"})
	}
	together(t, cases, func(c [2]string) string { return c[0] + "/" + c[1] }, func(t *testing.T, c [2]string) {
		scheme, server, name := c[0]+"://", servers[c[0]], testbed.Name(t)
		holder, proxy := dial(t, scheme+server.Addr()), server.Proxy(t)
		if _, err := holder.Lock(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		r := startRun(t, scheme+proxy.Addr(), "-ttl", "3s", c[1], name, "--", "echo", "ran")
		eventually(t, "distlock waits", func() bool {
			info, err := holder.Inspect(t.Context(), name)
			return err == nil && info.Waiters > 0
		})
		proxy.Refuse()
		proxy.Reset()
		r.exits(exitServer, c[0]+" ") // the rest depends on whether the last reply has got through
	})
}

func TestRunOnceOutwaitsLongHolder(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server, name := redisURL(t), testbed.Name(t)
	first := startRun(t, server, "-once", "1m", name, "--", "sh", "-c", "echo ready; sleep 5")
	first.ready()
	startRun(t, server, "-v", "-once", "1m", "-ttl", "1s", name, "--", "false").exits(0, "is done")
	first.exits(0, "")
}

func TestRunWithoutServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	silent := l.Addr().String() // accepts connections, but does not answer
	defer l.Close()
	together(t, []string{"redis", "zookeeper", "etcd"}, strings.Clone, func(t *testing.T, scheme string) {
		startRun(t, scheme+"://"+silent, "-ttl", "4s", "job", "--", "echo").exits(exitServer, scheme)
	})
}

// Otherwise cron would start more and more processes that wait for the server.
func TestRunOnceGivesUp(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range []struct {
		server, ttl, name string
		code              int
		says              string
	}{
		{"redis://127.0.0.1:1", "1s", "job", exitServer, "connection refused"},
		{redisURL(t), "1h", "", exitUsage, "Name must not be empty"},
	} {
		r := startRun(t, c.server, "-ttl", c.ttl, "-once", "1m", c.name, "--", "echo")
		late := time.AfterFunc(15*time.Second, func() {
			t.Errorf("name %q: distlock waits for %s", c.name, c.server)
			r.Process.Kill()
		})
		r.exits(c.code, c.says)
		late.Stop()
	}
}

// A new prefix begins with a chosen quarantine. This one is longer than answerTimeout, and than the patience of -once.
func TestRunOutlastsQuarantine(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const says = "waiting: the lock server is in quarantine for another"
	start := func(t *testing.T, flags string) *running {
		return startRun(t, ownURL(t, redisURL(t))+"&quarantine=8s", strings.Fields(flags+" job -- echo sent")...)
	}
	modes := []string{"-ttl 1h", "-wait 1m", "-ttl 3s -once 1m", "-wait 1m -once 1m", "-wait 3s"}
	together(t, modes, func(flags string) string { return flags }, func(t *testing.T, flags string) {
		r := start(t, flags)
		if flags == "-wait 3s" {
			r.exits(exitServer, "while waiting: ")
		} else if out := r.exits(0, says); out != "sent\n" || strings.Count(r.stderr.String(), "\n") != 1 {
			t.Errorf("output %q, and on stderr:\n%s", out, r.stderr)
		}
	})
}

func TestRunWithALongTTL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := ownURL(t, redisURL(t))
	startRun(t, server, "-ttl", "1h", "job", "--", "true").exits(0, "")
	startRun(t, server, "-ttl", "1h", "-grace", "1m", "job", "--", "true").exits(exitUsage, "quarantine=6m")
	startRun(t, server+"&quarantine=0", "-ttl", "1h", "-grace", "1m", "job", "--", "true").exits(0, "")
}

// A short outage must not cost the night's job.
func TestRunOnceAfterOutage(t *testing.T) {
	server := testbed.Redis(t, testbed.Own())
	server.Kill(t)
	l, err := net.Listen("tcp", server.Addr())
	if err != nil {
		t.Fatal(err)
	}
	r := startRun(t, "redis://"+server.Addr(), "-once", "1m", "job", "--", "echo", "sent")
	first, err := l.Accept() // distlock finds no Redis server
	if err != nil {
		t.Fatal(err)
	}
	first.Close()
	l.Close()
	server.Restart(t, false)
	if out := r.exits(0, ""); out != "sent\n" {
		t.Errorf("output %q", out)
	}
}
