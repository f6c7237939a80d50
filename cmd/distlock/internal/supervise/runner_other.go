//go:build !unix

package supervise

import (
	"os"
	"os/exec"
	"os/signal"
	"time"
)

// A Runner runs one job. Here it can only kill the command itself, without a grace period.
type Runner struct{ signals chan os.Signal }

// Open returns a Runner.
func Open(func(error)) (*Runner, error) {
	r := &Runner{make(chan os.Signal, 8)}
	signal.Notify(r.signals, Terminating()...)
	return r, nil
}

// Close does nothing.
func (r *Runner) Close() {}

// Run runs job until it has ended. The error says why the command could not be started.
func (r *Runner) Run(job Job, lease Lease) (result Result, err error) {
	cmd := exec.Command(job.Args[0], job.Args[1:]...)
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = job.Env, os.Stdin, os.Stdout, os.Stderr
	if err := cmd.Start(); err != nil {
		return result, err
	}
	ended := make(chan struct{})
	go func() {
		_ = cmd.Wait() // cmd.ProcessState has the result
		close(ended)
	}()
	var timeout <-chan time.Time
	if job.MaxTime > 0 {
		timeout = time.After(job.MaxTime)
	}
	for lost := lease.Lost(); ; {
		select {
		case s := <-r.signals:
			result.Interrupted = true
			if s == os.Interrupt { // the console sends Ctrl-C to the command too
				continue
			}
		case <-lost:
			lost, result.Expired = nil, true
		case <-timeout:
			result.TimedOut = true
		case <-ended:
			if job.Strict && !result.Interrupted {
				select {
				case <-r.signals:
					result.Interrupted = true
				case <-time.After(spread):
				}
			}
			result.Code = cmd.ProcessState.ExitCode()
			return result, nil
		}
		_ = cmd.Process.Kill() // fails if the command has just ended
	}
}

// Interrupt does nothing: here a program cannot end by a signal.
func Interrupt() {}
