package main

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// step says when the command, whose process ID is $0, has been reaped. It then runs until stdin is closed.
const step = `while kill -0 $0 2>/dev/null; do sleep 0.01; done; echo alone; read line <&3`

// newBackgroundRun prepares a run of script, which finds step in $1.
func newBackgroundRun(t *testing.T, server, name, flags, script string) *running {
	return newRun(t, server, append(strings.Fields(flags), name, "--", "bash", "-c", "exec 3<&0; "+script, "bash", step)...)
}

const plainStep = `sh -c "$1" $$ &`

// Only a run that waits for the step can reach its -max-time.
func TestRunWaitsForSteps(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := redisURL(t)
	scripts := map[string]string{
		"plain":             plainStep,
		"without proc":      plainStep,
		"timeout":           `timeout 100 ` + plainStep,
		"job control":       `set -m; ` + plainStep,
		"command's session": `exec setsid bash -c '` + plainStep + `' bash "$1"`,
		"changes its pid":   `sh -c 'hop() { sleep 0.05; hop & }; hop' &`,
	}
	for kind, script := range scripts {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			name := testbed.Name(t)
			r := newBackgroundRun(t, server, name, "-once 1m -max-time 1s", script)
			if kind == "without proc" {
				r.unshared(withoutProc...)
			}
			r.start().exits(exitMaxTime, "-max-time")
			startRun(t, server, "-once", "1m", name, "--", "false").exits(1, "")
		})
	}
}

func TestRunEndsWithSteps(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := redisURL(t)
	c := dial(t, server)
	start := func(flags, script string) (*running, string) {
		name := testbed.Name(t)
		r := newBackgroundRun(t, server, name, flags, script).start()
		r.ready()
		return r, name
	}
	holder := func(name string) distlock.Info {
		info, _ := c.Inspect(t.Context(), name)
		return info
	}

	r, name := start("-once 1m", plainStep)
	r.stdin.Close()
	r.exits(0, "")
	startRun(t, server, "-once", "1m", name, "--", "false").exits(0, "")

	r = newBackgroundRun(t, server, name, "-v", "read line <&3 &")
	r.Stderr = r.Stdout
	if line := r.start().ready(); !strings.Contains(line, "-leave-background") {
		t.Errorf("with -v, a run that waits for a step says %q", line)
	}
	r.stdin.Close()
	r.exits(0, "")

	r, name = start("-ttl 3s", plainStep)
	if err := c.ForceUnlock(t.Context(), name, holder(name).Token); err != nil {
		t.Fatal(err)
	}
	r.exits(exitLost, "stopped the command")

	r, _ = start("-once 1m", plainStep)
	r.Process.Signal(syscall.SIGTERM)
	if r.exits(anyCode, anything); r.ProcessState.Success() {
		t.Error("a job whose step was stopped has succeeded")
	}

	for flags, script := range map[string]string{
		"-leave-background": `sh -c "$1; echo alive" $$ &`,
		"":                  `sh -c "${1%;*}; sleep 0.3; exec setsid sh -c 'read line <&3; echo alive'" $$ &`, // a slow daemon
	} {
		r, name = start(flags, script)
		eventually(t, "the lock is free", func() bool { return !holder(name).Held })
		r.stdin.Close()
		if out := r.exits(0, ""); out != "alive\n" {
			t.Errorf("%s: output %q", script, out)
		}
	}
}

// The shell leaves a child to distlock, as a probe does that is started from outside the container.
func TestRunReapsAsFirstProcess(t *testing.T) {
	t.Parallel()
	r := newRun(t, redisURL(t), "-max-time", "1m", testbed.Name(t), "--", "sh", "-c", `kill $ORPHAN; while [ -e /proc/$ORPHAN ]; do sleep 0.01; done`)
	r.unshared("-rpf", "--kill-child", "--mount-proc", "sh", "-c", `sleep 100 & ORPHAN=$! exec "$@"`, "sh")
	r.start().exits(0, "")
}

func TestRunHidesPassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const password = "made-up-secret"
	addr := testbed.Redis(t, testbed.Own(), testbed.RedisPassword(password)).Addr()
	const show = `tr '\0' ' ' </proc/$PPID/cmdline; tr '\0' ' ' </proc/$(cut -d' ' -f4 /proc/$PPID/stat)/cmdline`
	for _, flag := range [][]string{
		{"-server", "redis://:" + password + "@" + addr + "?quarantine=0"},
		{"--server=redis://" + addr + "?quarantine=0&password=" + password},
		{"-server", addr + ",password=" + password + ",ssl=False"},
	} {
		r := newRun(t, "", append(flag, testbed.Name(t), "--", "sh", "-c", show)...)
		if out := r.start().exits(0, anything); strings.Contains(out, password) || !strings.Contains(out, os.Args[0]) || !strings.Contains(out, addr) {
			t.Errorf("the process list has %q", out)
		}
	}
}
