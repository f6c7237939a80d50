// Package worker runs a child process that exchanges messages with its parent, one per line of its
// standard input and output. The parent can kill, freeze and thaw it.
//
// A worker must exit at the end of its input, which is how it learns that its parent has died.
package worker

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
)

// ErrKilled is the result of a process that its parent has killed.
var ErrKilled = errors.New("killed")

// Self returns a command that starts this program again.
func Self(args ...string) *exec.Cmd {
	program, err := os.Executable()
	cmd := exec.Command(program, args...)
	cmd.Err = cmp.Or(err, cmd.Err)
	return cmd
}

// A Process is a worker that reads messages of type In and writes messages of type Out.
type Process[In, Out any] struct {
	cmd            *exec.Cmd
	codec          Codec[In, Out]
	stdin          io.WriteCloser
	killed, frozen atomic.Bool

	mu      sync.Mutex
	inbox   []Out         // has no limit, so a process can end while nobody receives
	arrived chan struct{} // wakes Receive

	done   chan struct{}
	err    error           // valid once done is closed
	stderr strings.Builder // valid once done is closed
}

// Start starts cmd, whose Stdin and Stdout must be nil. The caller must call Kill or Wait.
//
// If cmd.Stderr is nil, the Process keeps the standard error. If cmd.SysProcAttr is nil, on Unix
// Ctrl-C does not reach the process, and it dies with its parent even while it is frozen.
func Start[In, Out any](cmd *exec.Cmd, codec Codec[In, Out]) (*Process[In, Out], error) {
	p := &Process[In, Out]{cmd: cmd, codec: codec, arrived: make(chan struct{}, 1), done: make(chan struct{})}
	if cmd.Stderr == nil {
		cmd.Stderr = &p.stderr
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = attributes()
	}
	var err error
	if p.stdin, err = cmd.StdinPipe(); err != nil {
		return nil, err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	started := make(chan error)
	go func() {
		// Linux sends the parent-death signal when the thread that started the process ends.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		if started <- err; err == nil {
			<-p.done
		}
	}()
	if err := <-started; err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		readErr := p.read(stdout) // first, since Wait closes the pipe
		p.err = p.result(readErr, cmd.Wait())
	}()
	return p, nil
}

var errPartialLine = errors.New("output ends within a line")

// read fills the inbox until the output ends.
func (p *Process[In, Out]) read(stdout io.Reader) error {
	for lines := bufio.NewReader(stdout); ; {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			if len(line) > 0 {
				return errPartialLine
			}
			return nil
		}
		line = line[:len(line)-1]
		m, err := p.codec.Decode(line)
		if err != nil {
			if p.codec.SkipInvalid {
				continue
			}
			_ = p.cmd.Process.Kill() // fails if it has ended
			return fmt.Errorf("invalid output %.200q: %w", line, err)
		}
		p.mu.Lock()
		p.inbox = append(p.inbox, m)
		p.mu.Unlock()
		select {
		case p.arrived <- struct{}{}:
		default:
		}
	}
}

func (p *Process[In, Out]) result(readErr, waitErr error) error {
	err := cmp.Or(readErr, waitErr)
	if readErr == nil || errors.Is(readErr, errPartialLine) { // a kill or a crash can cut a line
		if p.killed.Load() && diedOfKill(p.cmd.ProcessState) {
			return ErrKilled
		}
		err = cmp.Or(waitErr, readErr)
	}
	if stderr := strings.TrimSpace(p.stderr.String()); err != nil && stderr != "" {
		return fmt.Errorf("%w: %s", err, stderr)
	}
	return err
}

// Send writes a message to the process.
func (p *Process[In, Out]) Send(m In) error {
	line, err := p.codec.Encode(m)
	if err == nil {
		_, err = p.stdin.Write(append(line, '\n'))
	}
	return err
}

// Stdin returns the standard input, for data that is not of type In. Closing it asks the process to exit.
func (p *Process[In, Out]) Stdin() io.WriteCloser { return p.stdin }

// Receive returns the next message, even if the process has ended since it wrote it. After the last
// message it returns the error of Wait, or io.EOF if that is nil. Only one goroutine may call it at a time.
func (p *Process[In, Out]) Receive(ctx context.Context) (Out, error) {
	var end error
	for {
		if m, ok := p.pop(); ok {
			return m, nil
		} else if end != nil {
			return m, end
		}
		select {
		case <-p.arrived:
		case <-p.done:
			end = cmp.Or(p.err, io.EOF)
		case <-ctx.Done():
			end = ctx.Err()
		}
	}
}

func (p *Process[In, Out]) pop() (m Out, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ok = len(p.inbox) > 0; ok {
		m, p.inbox = p.inbox[0], p.inbox[1:]
	}
	return m, ok
}

// Done returns a channel that is closed when the process and its output have ended.
func (p *Process[In, Out]) Done() <-chan struct{} { return p.done }

// Wait waits for Done. It returns nil if the process has exited with status 0, and ErrKilled if its parent
// has killed it. Any other error is a crash or invalid output, and quotes the kept standard error.
func (p *Process[In, Out]) Wait() error {
	<-p.done
	return p.err
}

// Stderr waits for Done, and returns the kept standard error.
func (p *Process[In, Out]) Stderr() string {
	<-p.done
	return p.stderr.String()
}

// Signal sends a signal, and does not wait for its effect.
func (p *Process[In, Out]) Signal(sig os.Signal) error {
	if sig == os.Kill {
		p.killed.Store(true)
	}
	return p.cmd.Process.Signal(sig)
}

// Kill kills the process, frozen or not, and waits for Done. It returns an error only if the process had
// failed before. It may be called more than once.
func (p *Process[In, Out]) Kill() error {
	_ = p.Signal(os.Kill) // fails if it has ended
	_ = p.stdin.Close()   // ends the real worker if the command is a wrapper, such as a shell
	if err := p.Wait(); !errors.Is(err, ErrKilled) {
		return err
	}
	return nil
}

// Freeze stops the process until Thaw, and returns when all its threads have stopped. It fails unless
// CanFreeze is true.
func (p *Process[In, Out]) Freeze() error {
	if p.frozen.Load() { // the system reports a stop only once
		return nil
	}
	err := freeze(p.cmd.Process)
	p.frozen.Store(err == nil)
	return err
}

// Thaw lets a frozen process continue.
func (p *Process[In, Out]) Thaw() error {
	p.frozen.Store(false)
	return thaw(p.cmd.Process)
}
