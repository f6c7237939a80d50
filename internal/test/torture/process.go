//go:build linux

package torture

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/worker"
)

// A machine runs one worker process at a time. It has its own way to each server.
type machine struct {
	settings settings
	links    []*faultproxy.Proxy
	log      *os.File // the standard error of its processes
	journal  *journal

	process *worker.Process[command, entry]
	exited  chan struct{} // closed when the process has ended, and the journal has all its entries
}

// newMachine starts a worker, which is killed at the end of the test.
func newMachine(t *testing.T, s settings, servers []string, dir string, j *journal) *machine {
	m := &machine{settings: s, journal: j}
	m.settings.Routes = faultproxy.Routes{}
	for _, addr := range servers {
		p, err := faultproxy.New(addr)
		must(t, err)
		t.Cleanup(func() { must(t, p.Close()) })
		m.links, m.settings.Routes[addr] = append(m.links, p), p.Addr()
	}
	var err error
	m.log, err = os.Create(filepath.Join(dir, s.Name+".log"))
	must(t, err)
	t.Cleanup(func() { m.log.Close() })
	m.start(t)
	t.Cleanup(func() {
		_ = m.process.Kill() // the run has reported a crash, or has failed before
		<-m.exited
	})
	return m
}

func (m *machine) start(t *testing.T) {
	cmd := worker.Self()
	cmd.Env = append(os.Environ(), workerVariable+"=1", "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = m.log
	p, err := worker.Start(cmd, worker.JSON[command, entry]())
	must(t, err)
	exited := make(chan struct{})
	m.process, m.exited = p, exited
	go func() {
		defer close(exited)
		for {
			e, err := p.Receive(context.Background())
			if err != nil {
				return
			}
			m.journal.add(e)
		}
	}()
	m.settings.Life++
	m.must(t, json.NewEncoder(p.Stdin()).Encode(m.settings))
}

// must ends the test if an operation on the process has failed. Only a process that has ended causes that.
func (m *machine) must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		_ = m.process.Kill() // exit has the result
		t.Fatalf("worker process crashed (%v): %s", err, m.exit())
	}
}

func (m *machine) send(t *testing.T, c command) {
	t.Helper()
	m.must(t, m.process.Send(c))
}

func (m *machine) checkRunning(t *testing.T) {
	t.Helper()
	select {
	case <-m.exited:
		m.must(t, m.process.Wait())
	default:
	}
}

func (m *machine) kill(t *testing.T) {
	m.must(t, m.process.Signal(os.Kill)) // unlike Kill, it fails after an exit with status 0
	m.must(t, m.process.Kill())
	<-m.exited
}

// end sends a command after which the worker must exit without an error.
func (m *machine) end(t *testing.T, c command) {
	t.Helper()
	m.send(t, c)
	select {
	case <-m.exited:
		if m.process.Wait() != nil {
			t.Fatalf("a worker has failed at its end: %s", m.exit())
		}
	case <-time.After(2 * patience):
		m.dump()
		t.Fatalf("a worker does not end: %s", m.exit())
	}
}

// dump ends the worker, and makes it write the stacks of its goroutines to its log.
func (m *machine) dump() {
	_ = m.process.Signal(syscall.SIGQUIT) // fails if it has exited
	_ = m.process.Thaw()
	<-m.exited
}

// exit describes how the worker has ended.
func (m *machine) exit() string {
	log, _ := os.ReadFile(m.log.Name()) // the path says enough if this fails
	return fmt.Sprintf("%v; %s ends with:\n%s", m.process.Wait(), m.log.Name(), log[max(0, len(log)-4000):])
}
