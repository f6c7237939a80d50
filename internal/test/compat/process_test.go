//go:build compat

package compat

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"testing"
	"time"

	"example.com/distlock/internal/harness/worker"
	"example.com/distlock/internal/test/expect"
)

// patience limits each wait. It is less than the workers' TTL, so a lock that was not released cannot expire meanwhile.
const patience = time.Minute

var eventually = expect.Within(patience, 10*time.Millisecond)

// A process is a running worker. Its methods end the test if the worker fails.
type process struct {
	t       *testing.T
	version string
	worker  *worker.Process[string, string]
}

// start starts a worker, which runs until the test ends.
func (v version) start(t *testing.T, mode, kind string, addrs []string) *process {
	cmd := exec.Command(v.file("worker"), append([]string{mode, kind}, addrs...)...)
	cmd.Stderr = t.Output()
	w, err := worker.Start(cmd, worker.Text())
	must(t, err)
	t.Cleanup(func() { w.Kill() })
	p := &process{t, v.name, w}
	p.read() // "ready"
	return p
}

// open starts a worker for the locks at a URL.
func (v version) open(t *testing.T, url string) *process {
	return v.start(t, "locks", "url", []string{url})
}

func (p *process) String() string { return "version " + p.version }

// close makes the worker close its Client, and waits for its exit.
func (p *process) close() {
	p.t.Helper()
	must(p.t, p.worker.Stdin().Close())
	must(p.t, p.worker.Wait())
}

func (p *process) send(format string, args ...any) {
	p.t.Helper()
	must(p.t, p.worker.Send(fmt.Sprintf(format, args...)))
}

func (p *process) receive(within time.Duration) (string, error) {
	ctx, cancel := context.WithTimeout(p.t.Context(), within)
	defer cancel()
	return p.worker.Receive(ctx)
}

func (p *process) read() string {
	p.t.Helper()
	reply, err := p.receive(patience)
	if err != nil {
		p.t.Fatalf("%v has not replied: %v", p, err)
	}
	return reply
}

// expectSilence checks that a process that waits for a lock does not get it. A slow machine can
// only hide a fault.
func (p *process) expectSilence() {
	p.t.Helper()
	switch reply, err := p.receive(15 * time.Millisecond); {
	case err == nil:
		p.t.Fatalf("two holders at once: %v should wait, but has got the token %s", p, reply)
	case !errors.Is(err, context.DeadlineExceeded):
		p.t.Fatalf("%v has failed: %v", p, err)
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
