//go:build linux

package torture

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// A machine runs one worker process at a time. It has its own way to each server.
type machine struct {
	settings settings
	links    []*faultproxy.Proxy
	log      *os.File // the standard error of its processes
	journal  *journal

	cmd    *exec.Cmd
	in     *json.Encoder
	exited chan struct{}
	err    error // of the process, once it has exited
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
		_ = m.cmd.Process.Kill() // fails if the run has ended the worker
		<-m.exited
	})
	return m
}

func (m *machine) start(t *testing.T) {
	self, err := os.Executable()
	must(t, err)
	cmd := exec.Command(self)
	cmd.Env = append(os.Environ(), workerVariable+"=1", "GORACE=halt_on_error=1 atexit_sleep_ms=0")
	cmd.Stderr = m.log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a frozen worker would miss the end of its input
	in, err := cmd.StdinPipe()
	must(t, err)
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())

	exited := make(chan struct{})
	m.cmd, m.in, m.exited = cmd, json.NewEncoder(in), exited
	go func() {
		defer close(exited)
		m.err = errors.Join(m.read(out), cmd.Wait())
	}()
	m.settings.Life++
	must(t, m.in.Encode(m.settings))
}

func (m *machine) read(out io.Reader) error {
	for entries := json.NewDecoder(out); ; {
		var e entry
		switch err := entries.Decode(&e); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		m.journal.add(e)
	}
}

func (m *machine) send(t *testing.T, c command) {
	t.Helper()
	m.checkRunning(t)
	must(t, m.in.Encode(c))
}

func (m *machine) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	m.checkRunning(t)
	must(t, m.cmd.Process.Signal(s))
}

func (m *machine) checkRunning(t *testing.T) {
	t.Helper()
	select {
	case <-m.exited:
		if m.err != nil {
			t.Fatalf("worker process crashed: %s", m.exit())
		}
	default:
	}
}

func (m *machine) kill(t *testing.T) {
	m.signal(t, syscall.SIGKILL)
	<-m.exited
}

// end sends a command after which the worker must exit without an error.
func (m *machine) end(t *testing.T, c command) {
	t.Helper()
	m.send(t, c)
	select {
	case <-m.exited:
		if m.err != nil {
			t.Fatalf("a worker has failed at its end: %s", m.exit())
		}
	case <-time.After(2 * patience):
		m.dump()
		t.Fatalf("a worker does not end: %s", m.exit())
	}
}

// dump ends the worker, and makes it write the stacks of its goroutines to its log.
func (m *machine) dump() {
	_ = m.cmd.Process.Signal(syscall.SIGQUIT) // fails if it has exited
	_ = m.cmd.Process.Signal(syscall.SIGCONT)
	<-m.exited
}

// exit describes how the worker has ended.
func (m *machine) exit() string {
	log, _ := os.ReadFile(m.log.Name()) // the path says enough if this fails
	return fmt.Sprintf("%v; %s ends with:\n%s", m.err, m.log.Name(), log[max(0, len(log)-4000):])
}
