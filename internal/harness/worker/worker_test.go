//go:build linux

package worker

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"example.com/distlock/internal/test/expect"
)

// TestMain also plays the workers that a shell script cannot.
func TestMain(m *testing.M) {
	switch os.Args[len(os.Args)-1] {
	case "busy":
		for range 4 {
			go func() {
				for runtime.LockOSThread(); ; {
					runtime.Gosched()
				}
			}()
		}
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			fmt.Println(lines.Text())
		}
	case "parent":
		signal.Ignore(syscall.SIGHUP) // the child inherits this, so only the parent-death signal ends it
		p, err := Start(shell("exec sleep 60"), Text())
		if err != nil || p.Freeze() != nil {
			os.Exit(1)
		}
		fmt.Println(p.cmd.Process.Pid)
		io.Copy(io.Discard, os.Stdin)
	default:
		m.Run()
	}
}

func shell(script string) *exec.Cmd { return exec.Command("/bin/sh", "-c", script) }

var must = expect.NoError

func start[In, Out any](t *testing.T, cmd *exec.Cmd, codec Codec[In, Out]) *Process[In, Out] {
	t.Helper()
	p, err := Start(cmd, codec)
	must(t, err)
	t.Cleanup(func() { p.Kill() })
	return p
}

func receive[In, Out any](t *testing.T, p *Process[In, Out]) Out {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	m, err := p.Receive(ctx)
	must(t, err)
	return m
}

// states returns a letter for each thread of a process, such as T for a stopped one.
func states(pid int) (letters string) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
	for _, file := range files {
		if stat, _ := os.ReadFile(file); len(stat) > 0 {
			letters += string(stat[strings.LastIndex(string(stat), ")")+2])
		}
	}
	return letters
}

func awaitEnd(t *testing.T, pid int) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); strings.Trim(states(pid), "ZX") != ""; time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			syscall.Kill(pid, syscall.SIGKILL)
			t.Fatal("the process has not ended")
		}
	}
}

func TestLongMessage(t *testing.T) {
	type message struct{ Text string }
	p, want := start(t, shell("exec cat"), JSON[message, message]()), message{strings.Repeat("a\n", 100_000)}
	must(t, p.Send(want))
	if receive(t, p) != want {
		t.Error("the message has changed")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := p.Receive(ctx); err != context.Canceled {
		t.Errorf("Receive without a message: %v", err)
	}
	must(t, p.Stdin().Close())
	must(t, p.Wait())
}

func TestOutputOutlastsProcess(t *testing.T) {
	p := start(t, shell("seq 20000"), JSON[int, int]())
	must(t, p.Wait())
	for want := 1; want <= 20000; want++ {
		if got := receive(t, p); got != want {
			t.Fatalf("got %d, want %d", got, want)
		}
	}
	if _, err := p.Receive(t.Context()); err != io.EOF {
		t.Errorf("Receive after the last message: %v", err)
	}
}

func TestFailures(t *testing.T) {
	for script, want := range map[string]string{
		"echo oops >&2; exit 3":    "exit status 3: oops",
		"printf 1; exit 3":         "exit status 3",
		"printf 1":                 "output ends within a line",
		"kill -KILL $$":            "signal: killed",
		"echo PASS; exec sleep 60": `invalid output "PASS"`,
	} {
		p := start(t, shell(script), JSON[int, int]())
		if _, err := p.Receive(t.Context()); err == nil || !strings.HasPrefix(err.Error(), want) || p.Kill() != err {
			t.Errorf("%s: Receive returns %v and Kill %v, want %s", script, err, p.Kill(), want)
		}
	}
	if _, err := Start(exec.Command(t.TempDir()), Text()); err == nil {
		t.Error("a directory has started")
	}
}

func TestSkipInvalid(t *testing.T) {
	codec := JSON[int, int]()
	codec.SkipInvalid = true
	if got := receive(t, start(t, shell("echo PASS; echo 7"), codec)); got != 7 {
		t.Errorf("got %d, want 7", got)
	}
}

func TestKill(t *testing.T) {
	p := start(t, shell(`echo note >&2; printf '1\n2'; exec sleep 60`), JSON[int, int]())
	receive(t, p)
	must(t, p.Freeze())
	must(t, p.Kill())
	if _, err := p.Receive(t.Context()); err != ErrKilled || p.Stderr() != "note\n" {
		t.Errorf("got %v and the standard error %q", err, p.Stderr())
	}
	if err := p.Thaw(); !errors.Is(err, os.ErrProcessDone) {
		t.Errorf("Thaw after Kill: %v", err)
	}
}

// The shell's child keeps the output open until the input ends, so Kill comes before the crash is known.
func TestKillAfterCrashOfWrapper(t *testing.T) {
	p := start(t, shell("exec 3<&0; cat <&3 & exit 3"), Text())
	awaitEnd(t, p.cmd.Process.Pid)
	if err := p.Kill(); err == nil || err.Error() != "exit status 3" {
		t.Errorf("Kill: %v, want the crash", err)
	}
}

func TestFreeze(t *testing.T) {
	p := start(t, Self("busy"), Text())
	for range 5 {
		must(t, p.Send("ping"))
		receive(t, p)
		for range 2 {
			must(t, p.Freeze())
			if s := states(p.cmd.Process.Pid); s == "" || strings.Trim(s, "T") != "" {
				t.Fatalf("the states of the threads are %q", s)
			}
		}
		must(t, p.Thaw())
	}
}

func TestFrozenWorkerDiesWithParent(t *testing.T) {
	parent := start(t, Self("parent"), Text())
	pid, err := strconv.Atoi(receive(t, parent))
	must(t, err)
	must(t, parent.Kill())
	awaitEnd(t, pid)
}

func TestWorkerOutlastsThreadOfCaller(t *testing.T) {
	for range 3 { // Go never ends the main thread
		var p *Process[string, string]
		var err error
		thread := make(chan int)
		go func() {
			runtime.LockOSThread()
			p, err = Start(shell("exec cat"), Text())
			thread <- syscall.Gettid()
		}()
		tid := <-thread
		must(t, err)
		defer p.Kill()
		if tid != os.Getpid() {
			awaitEnd(t, tid)
		}
		must(t, p.Send("ping"))
		receive(t, p)
	}
}

func TestSettingsOfCommand(t *testing.T) {
	var stderr strings.Builder
	cmd := shell("echo $WORD >&2; echo ready; exec cat")
	cmd.Env, cmd.Stderr, cmd.SysProcAttr = append(cmd.Environ(), "WORD=own"), &stderr, &syscall.SysProcAttr{}
	own, plain := start(t, cmd, Text()), start(t, shell("exec cat"), Text())
	receive(t, own)
	for p, want := range map[*Process[string, string]]int{own: syscall.Getpgrp(), plain: plain.cmd.Process.Pid} {
		if got, _ := syscall.Getpgid(p.cmd.Process.Pid); got != want {
			t.Errorf("%v is in the process group %d, want %d", p.cmd, got, want)
		}
	}
	if must(t, own.Kill()); stderr.String() != "own\n" {
		t.Errorf("the standard error is %q", &stderr)
	}
}
