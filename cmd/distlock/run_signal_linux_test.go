package main

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// childrenOf lists the children of a process.
func childrenOf(pid int) (children []int) {
	files, _ := filepath.Glob("/proc/" + strconv.Itoa(pid) + "/task/*/children")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		for word := range strings.FieldsSeq(string(text)) {
			child, _ := strconv.Atoi(word)
			children = append(children, child)
		}
	}
	return children
}

func familyOf(pid int) []int {
	family := []int{pid}
	for _, child := range childrenOf(pid) {
		family = append(family, familyOf(child)...)
	}
	return family
}

// However people pick the processes to signal, the command gets the signal once.
func TestRunSignalsByOtherTools(t *testing.T) {
	tier.Slow(t)
	for tool, pick := range map[string]func(pid int) []int{
		"systemd":           familyOf,
		"pkill -P":          childrenOf,
		"pkill -P and kill": func(pid int) []int { return append(childrenOf(pid), pid) },
	} {
		r := startRun(t, redisURL(t), testbed.Name(t), "--", "sh", "-c",
			`trap "echo TERM" TERM; trap "echo marker" ALRM; echo ready; while :; do sleep 0.05 & wait; done`)
		r.ready()
		r.Process.Signal(syscall.SIGALRM) // arrives when the start is over
		said := []string{r.ready()}
		for _, pid := range pick(r.Process.Pid) {
			syscall.Kill(pid, syscall.SIGTERM)
		}
		said = append(said, r.ready())
		r.Process.Signal(syscall.SIGALRM)
		if said = append(said, r.ready()); !slices.Equal(said, []string{"marker", "TERM", "marker"}) {
			t.Errorf("%s: the command got %v", tool, said)
		}
		r.Process.Kill()
	}
}

// systemd has signalled the processes outside the command's group too.
func TestRunStoppedBySystemd(t *testing.T) {
	tier.Slow(t)
	r := startRun(t, redisURL(t), testbed.Name(t), "--", "sh", "-c", `setsid sh $0 & wait`, writeFile(t, t.TempDir(), "step", slowStep))
	r.ready()
	for _, pid := range familyOf(r.Process.Pid) {
		syscall.Kill(pid, syscall.SIGTERM)
	}
	if out := r.exits(128+15, ""); out != "TERM\n" {
		t.Errorf("output %q", out)
	}
}

// slowStep says when it gets SIGTERM, and then takes long enough to get a second one.
const slowStep = `trap 'echo TERM; n=15' TERM; sleep 0.3; n=-1; echo ready; while [ $((n-=1)) != 0 ]; do sleep 0.05 & wait; done`

func TestRunNestedSignalsOnce(t *testing.T) {
	tier.Slow(t)
	name := testbed.Name(t)
	step := writeFile(t, t.TempDir(), "step", slowStep)
	r := startRun(t, redisURL(t), name, "--", "sh", "-c", `"$@"; true`, "sh", os.Args[0], "run", name+"/inner", "--", "sh", step)
	r.ready()
	r.Process.Signal(syscall.SIGTERM)
	if out := r.exits(128+15, ""); out != "TERM\n" {
		t.Errorf("output %q", out)
	}
}

// Somebody stops the whole group, and continues only distlock.
func TestRunContinuesItsHelpers(t *testing.T) {
	server, name := redisURL(t), testbed.Name(t)
	c := dial(t, server)
	lock, err := c.Lock(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	r := startRun(t, server, "-wait", "1m", name, "--", "true")
	eventually(t, "distlock waits", func() bool { info, _ := c.Inspect(t.Context(), name); return info.Waiters > 0 })
	syscall.Kill(-r.Process.Pid, syscall.SIGSTOP)
	r.Process.Signal(syscall.SIGCONT)
	lock.Unlock()
	r.exits(0, "")
}
