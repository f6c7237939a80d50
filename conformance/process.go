package conformance

import (
	"os"
	"strings"
	"time"

	"example.com/distlock/internal/harness/worker"
)

// process is a worker process. Only the goroutine of the case may use it.
type process struct {
	e       *env
	worker  *worker.Process[workerRequest, workerAnswer]
	lastID  int
	answers map[int][]workerAnswer // that no call has read yet, by request ID
}

// call is a request to a worker process.
type call struct {
	p    *process
	id   int
	what string
}

// spawn starts a worker process whose Client has the given TTL.
func (e *env) spawn(ttl time.Duration) *process {
	e.Helper()
	cmd := e.h.(Spawner).Worker(e.unlessStalled())
	cmd.Stdout, cmd.Stderr = nil, nil // the suite uses them
	codec := worker.JSON[workerRequest, workerAnswer]()
	codec.SkipInvalid = true // such as PASS from a test binary
	w, err := worker.Start(cmd, codec)
	if err != nil {
		e.Fatalf("worker process: %v", err)
	}
	e.Cleanup(func() {
		_ = w.Kill() // a data race does not end the process, so its standard error decides
		for _, sign := range []string{"panic: ", "fatal error: ", "DATA RACE"} {
			if strings.Contains(w.Stderr(), sign) {
				e.Errorf("worker process crashed: %s", sign)
			}
		}
		if e.Failed() && w.Stderr() != "" {
			e.Logf("standard error of the worker process:\n%s", w.Stderr())
		}
	})
	p := &process{e: e, worker: w, answers: map[int][]workerAnswer{}}
	p.send("open", "", ttl).answer()
	return p
}

func (p *process) must(err error) {
	p.e.Helper()
	if err != nil {
		p.e.Fatalf("worker process: %v", err)
	}
}

// send sends a request and does not wait for the answer.
func (p *process) send(op, name string, ttl time.Duration) *call {
	p.e.Helper()
	p.lastID++
	p.must(p.worker.Send(workerRequest{ID: p.lastID, Op: op, Name: name, TTL: ttl}))
	return &call{p: p, id: p.lastID, what: op + " " + name}
}

// next returns the next answer.
func (c *call) next() workerAnswer {
	p := c.p
	p.e.Helper()
	ctx, cancel := p.e.withTimeout()
	defer cancel()
	for len(p.answers[c.id]) == 0 {
		switch a, err := p.worker.Receive(ctx); {
		case err == nil:
			p.answers[a.ID] = append(p.answers[a.ID], a)
		case ctx.Err() != nil:
			p.e.unlessStalledInWait().Fatalf("worker process did not answer %s within %v", c.what, waitTimeout)
		default:
			p.e.Fatalf("worker process exited during %s", c.what)
		}
	}
	a := p.answers[c.id][0]
	p.answers[c.id] = p.answers[c.id][1:]
	return a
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
			p.e.unlessStalled().Fatalf("worker process: %s failed: %s", c.what, a.Err)
		}
	}
	return a
}

// refused checks that the process cannot acquire a lock that somebody else holds.
func (p *process) refused(name string) {
	p.e.Helper()
	switch a := p.send("trylock", name, 0).answer(); {
	case a.Err == "":
		p.e.overlap(name, "TryLock(%q) in a worker process got the lock (token %d) that somebody else holds", name, a.Token)
	case !a.Held:
		p.e.unlessStalled().Fatalf("TryLock(%q) of a held lock in a worker process: %s, want an error that matches ErrHeld", name, a.Err)
	}
}

// kill kills the process and waits until it has ended. It leaves the input open: a worker
// behind a wrapper would release its locks at the end of the input.
func (p *process) kill() {
	p.e.Helper()
	p.must(p.worker.Signal(os.Kill))
	p.e.await(p.worker.Done(), "the killed worker process to end")
}

// pause stops the process until resume.
func (p *process) pause()  { p.e.Helper(); p.must(p.worker.Freeze()) }
func (p *process) resume() { p.e.Helper(); p.must(p.worker.Thaw()) }
