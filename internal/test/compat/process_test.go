//go:build compat

package compat

import (
	"bufio"
	"fmt"
	"io"
	"os/exec"
	"testing"
	"time"
)

// patience limits each wait for a process.
const patience = 30 * time.Second

// A process is a running worker. Its methods end the test if the worker fails.
type process struct {
	t        *testing.T
	version  string
	cmd      *exec.Cmd
	requests io.Writer
	replies  <-chan string
}

// start starts a worker, which runs until the test ends.
func (v version) start(t *testing.T, mode, kind string, addrs []string) *process {
	cmd := exec.CommandContext(t.Context(), v.file("worker"), append([]string{mode, kind}, addrs...)...)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { cmd.Wait() })
	replies := make(chan string)
	go func() {
		defer close(replies)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			select {
			case replies <- lines.Text():
			case <-t.Context().Done():
			}
		}
	}()
	p := &process{t, v.name, cmd, stdin, replies}
	p.read() // "ready"
	return p
}

func (p *process) String() string { return "the " + p.version + " version" }

func (p *process) send(format string, args ...any) {
	p.t.Helper()
	_, err := fmt.Fprintf(p.requests, format+"\n", args...)
	must(p.t, err)
}

func (p *process) read() string {
	p.t.Helper()
	defer time.AfterFunc(patience, func() { p.cmd.Process.Kill() }).Stop()
	reply, ok := <-p.replies
	if !ok {
		p.t.Fatalf("%v has failed, or has not replied within %v", p, patience)
	}
	return reply
}

// expectSilence checks that a process that waits for a lock does not get it. A slow machine can
// only hide a fault.
func (p *process) expectSilence() {
	p.t.Helper()
	select {
	case reply, ok := <-p.replies:
		if !ok {
			p.t.Fatalf("%v has failed", p)
		}
		p.t.Fatalf("two holders at once: %v should wait, but has got the token %s", p, reply)
	case <-time.After(15 * time.Millisecond):
	}
}

func (p *process) ask(format string, args ...any) string {
	p.t.Helper()
	p.send(format, args...)
	return p.read()
}

func (p *process) expect(want, format string, args ...any) {
	p.t.Helper()
	if got := p.ask(format, args...); got != want {
		p.t.Fatalf("%v: %.100s: got %q, want %q", p, fmt.Sprintf(format, args...), got, want)
	}
}
