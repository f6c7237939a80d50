package conformance

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// process is a worker process.
type process struct {
	e   *env
	cmd *exec.Cmd
	in  io.WriteCloser
	err bytes.Buffer // standard error, logged if the case fails

	mu      sync.Mutex
	lastID  int
	answers map[int]chan workerAnswer // by request ID
	gone    chan struct{}             // closed when its standard output has ended
}

// call is a request to a worker process.
type call struct {
	p       *process
	what    string
	answers chan workerAnswer
}

// spawn starts a worker process whose Client has the given TTL.
func (e *env) spawn(ttl time.Duration) *process {
	e.Helper()
	p := &process{e: e, cmd: e.h.(Spawner).Worker(e.trial), answers: map[int]chan workerAnswer{}, gone: make(chan struct{})}
	p.cmd.Stderr = &p.err
	in, err := p.cmd.StdinPipe()
	if err != nil {
		e.Fatal(err)
	}
	p.in = in
	// Do not use StdoutPipe: Wait would close it before read has read everything.
	out, w, err := os.Pipe()
	if err != nil {
		e.Fatal(err)
	}
	p.cmd.Stdout = w
	if err := p.cmd.Start(); err != nil {
		e.Fatalf("worker process: %v", err)
	}
	_ = w.Close() // the child process has its own copy
	go p.read(out)
	e.Cleanup(func() {
		_ = p.cmd.Process.Kill() // the process may have ended already
		_ = p.in.Close()
		<-p.gone
		_ = p.cmd.Wait() // always returns an error, since the process was killed
		for _, sign := range []string{"panic: ", "fatal error: ", "DATA RACE"} {
			if strings.Contains(p.err.String(), sign) {
				e.Errorf("worker process crashed: %s", sign)
			}
		}
		if e.Failed() && p.err.Len() > 0 {
			e.Logf("standard error of the worker process:\n%s", p.err.Bytes())
		}
	})
	p.send("open", "", ttl).answer()
	return p
}

func (p *process) read(out *os.File) {
	defer close(p.gone)
	defer func() { _ = out.Close() }()
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		var a workerAnswer
		if json.Unmarshal(lines.Bytes(), &a) != nil {
			continue // other output, such as PASS from a test binary
		}
		p.mu.Lock()
		ch := p.answers[a.ID]
		p.mu.Unlock()
		if ch != nil {
			ch <- a
		}
	}
}

// send sends a request and does not wait for the answer.
func (p *process) send(op, name string, ttl time.Duration) *call {
	p.e.Helper()
	p.mu.Lock()
	p.lastID++
	id := p.lastID
	c := &call{p: p, what: op + " " + name, answers: make(chan workerAnswer, 2)} // room for "waiting" and the final answer
	p.answers[id] = c.answers
	p.mu.Unlock()
	line, err := json.Marshal(workerRequest{ID: id, Op: op, Name: name, TTL: ttl})
	if err != nil {
		p.e.Fatal(err)
	}
	if _, err := p.in.Write(append(line, '\n')); err != nil {
		p.e.Fatalf("worker process: %v", err)
	}
	return c
}

// next returns the next answer.
func (c *call) next() workerAnswer {
	c.p.e.Helper()
	ctx, cancel := c.p.e.withTimeout()
	defer cancel()
	select {
	case a := <-c.answers:
		return a
	case <-c.p.gone:
		c.p.e.Fatalf("worker process exited during %s", c.what)
	case <-ctx.Done():
		c.p.e.Fatalf("worker process did not answer %s within %v", c.what, waitTimeout)
	}
	panic("unreachable")
}

// answer returns the final answer.
func (c *call) answer() workerAnswer {
	c.p.e.Helper()
	for {
		if a := c.next(); !a.Waiting {
			return a
		}
	}
}

// waits returns when Lock is waiting in the process.
func (c *call) waits() {
	c.p.e.Helper()
	if a := c.next(); !a.Waiting {
		c.p.e.Fatalf("worker process: %s returned %+v, but it must wait", c.what, a)
	}
}

// lock makes the process acquire the lock called name.
func (p *process) lock(name string) workerAnswer {
	p.e.Helper()
	var calls []*call
	for _, name := range append(p.e.neighborNames(name), name) {
		calls = append(calls, p.send("lock", name, 0))
	}
	var a workerAnswer
	for _, c := range calls {
		if a = c.answer(); a.Err != "" {
			p.e.Fatalf("worker process: %s failed: %s", c.what, a.Err)
		}
	}
	return a
}

// refused checks that the process cannot acquire a lock that somebody else holds.
func (p *process) refused(name string) {
	p.e.Helper()
	switch a := p.send("trylock", name, 0).answer(); {
	case a.Err == "":
		p.e.Fatal(p.e.overlap(name, "TryLock(%q) in a worker process got the lock (token %d) that somebody else holds", name, a.Token))
	case !a.Held:
		p.e.Fatalf("TryLock(%q) of a held lock in a worker process: %s, want an error that matches ErrHeld", name, a.Err)
	}
}

// kill kills the process and waits until it has ended.
func (p *process) kill() {
	p.e.Helper()
	if err := p.cmd.Process.Kill(); err != nil {
		p.e.Fatalf("worker process: %v", err)
	}
	p.e.await(p.gone, "the killed worker process to end")
}
