//go:build unix

package supervise

import (
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// A Runner runs one job. It takes over the program's signals and orphans, so a program has only one,
// and starts no other processes.
type Runner struct {
	warn       func(error)
	signals    chan os.Signal
	witness    *witness
	supervisor int
	link       link
	stopReaper func()
}

// Open starts the processes of the program's Runner. Call it once, before acquiring the lease. warn
// is told of a process that cannot be killed.
func Open(warn func(error)) (*Runner, error) {
	r := &Runner{warn: warn, signals: make(chan os.Signal, signalBuffer)}
	var err error
	if canTrackDescendants() {
		r.witness = startWitness()
	}
	if r.supervisor, r.link, err = startSupervisor(); err != nil {
		return nil, fmt.Errorf("start the supervisor process: %w", err)
	}
	r.stopReaper = startReaper(r.supervisor)
	signal.Notify(r.signals, others()...)
	r.witness.await()
	signal.Notify(r.signals, Terminating()...)
	return r, nil
}

// Close ends the Runner's processes, and the job if a panic has ended Run. It leaves the signals
// caught.
func (r *Runner) Close() {
	r.stopReaper()
	r.link.Close() // so that both end at the same time
	r.witness.close()
	endHelper(r.supervisor, r.link)
}

// Run runs job until it has ended, and passes the program's signals on to it. The error says why
// the command could not be started, or matches ErrAbandoned.
func (r *Runner) Run(job Job, lease Lease) (Result, error) {
	var (
		deadline  instant
		interrupt syscall.Signal // the last terminating signal
	)
	send := func(o order) {
		if o.By == byProgram && terminates(o.Signal) {
			interrupt = o.Signal
		}
		deadline = instantOf(lease.ValidUntil())
		o.Deadline = deadline
		o.write(r.link)
		resume(r.supervisor)
	}
	echoes, early := r.witness.echoes(), r.earlySignals()
	resume(r.supervisor)
	job.write(r.link)
	send(order{})
	for _, n := range early {
		send(order{notice: n})
	}

	reports, lost, command := receive(r.link, readReport), lease.Lost(), 0
	for settled := (<-chan struct{})(nil); ; {
		// A Lease does not announce its renewals, so look several times before the deadline.
		look := min(deadline.sub(now())/4, time.Second)
		select {
		case <-time.After(max(look, 20*time.Millisecond)):
			send(order{})
		case <-lost:
			lost = nil
			send(order{})
		case <-settled:
			send(order{Settled: true})
		case s := <-r.signals:
			send(order{Signal: s.(syscall.Signal), At: now()})
		case s := <-echoes:
			send(order{Signal: s, At: now(), By: byWitness})
		case rep := <-reports:
			switch rep.Event {
			case started:
				command = rep.Pid
			case exited:
				settled = afterRunning(spread)
			case lingers:
				if job.OnLinger != nil {
					job.OnLinger()
				}
			case stuck:
				r.stuck(rep.Pid)
			case failed:
				return Result{}, fmt.Errorf("%.200q: %w", job.Args[0], rep.Errno)
			case ended:
				return rep.Result, nil
			default: // the connection has ended
				r.stopReaper() // killOrphans counts on zombies
				killOrphans(r.supervisor, command, r.stuck)
				if command == 0 && interrupt != 0 { // it came before the supervisor could catch it
					return Result{Signal: interrupt, Interrupted: true}, nil
				}
				return Result{Signal: syscall.SIGKILL}, ErrAbandoned
			}
		}
	}
}

// afterRunning is like time.After, but hardly counts time in which the program is stopped. A timer
// would fire at the end of a stop, ahead of the signals that have come meanwhile.
func afterRunning(d time.Duration) <-chan struct{} {
	const steps = 10
	over := make(chan struct{}, 1)
	go func() {
		for range steps {
			time.Sleep(d / steps)
		}
		over <- struct{}{}
	}()
	return over
}

// earlySignals returns the terminating signals that have arrived so far. The others were not meant
// for a command that did not exist.
func (r *Runner) earlySignals() (early []notice) {
	for len(r.signals) > 0 {
		if s := <-r.signals; terminates(s) {
			early = append(early, notice{Signal: s.(syscall.Signal), At: now()})
		}
	}
	return early
}

func (r *Runner) stuck(pid int) {
	r.warn(fmt.Errorf("waiting for process %d, which SIGKILL has not ended: it runs as another user, or hangs in the kernel", pid))
}

// Interrupt ends the program by SIGINT. A shell abandons its script after Ctrl-C only if the
// running program has ended in this way. Interrupt returns if that is not possible.
func Interrupt() {
	if signal.Ignored(os.Interrupt) || os.Getpid() == 1 { // the first process is immune
		return
	}
	signal.Reset(os.Interrupt)
	_ = syscall.Kill(os.Getpid(), syscall.SIGINT)
	time.Sleep(time.Second) // another thread may get the signal
}
