//go:build unix

package supervise

import (
	"os"
	"slices"
	"syscall"
)

// others returns the signals that are passed on besides the Terminating ones. Those of job control are
// missing: they stop and continue the program like any member of its process group.
func others() []os.Signal {
	return append(systemSignals(), syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGALRM, syscall.SIGVTALRM, syscall.SIGWINCH)
}

const signalBuffer = 64

// A notice says that a signal has arrived.
type notice struct {
	Signal syscall.Signal
	At     instant
	By     receiver
}

type receiver int

const (
	byProgram receiver = iota
	byWitness
	bySupervisor
)

// A reach says which processes of the job have got a signal without the supervisor's help.
type reach int

const (
	reachedNone  reach = iota
	reachedGroup       // those in the caller's process group, as after Ctrl-C
	reachedAll         // as when systemd stops a service
)

// A relay holds each signal back until it knows who else has got it.
type relay struct {
	began   instant // the command cannot have got earlier signals
	pending []notice
	latest  map[notice]instant // by Signal and By
}

// add records n. As in the kernel, a signal that is already pending counts once.
func (r *relay) add(n notice) {
	r.latest[notice{Signal: n.Signal, By: n.By}] = n.At
	if n.By != byWitness && !slices.ContainsFunc(r.pending, func(p notice) bool { return p.Signal == n.Signal }) {
		r.pending = append(r.pending, n)
	}
}

// due returns the time from which take returns the next signal.
func (r *relay) due() instant {
	if len(r.pending) == 0 {
		return never
	}
	return r.pending[0].At.add(spread)
}

// take removes the next signal.
func (r *relay) take() (syscall.Signal, reach) {
	n := r.pending[0]
	r.pending = r.pending[1:]
	also := func(by receiver) (got, early bool) {
		at := r.latest[notice{Signal: n.Signal, By: by}]
		got = at != 0 && n.At.sub(at) < spread
		return got, got && at <= r.began
	}
	witness, witnessEarly := also(byWitness)
	supervisor, supervisorEarly := also(bySupervisor)
	switch {
	case !witness || witnessEarly || supervisorEarly || n.At <= r.began:
		return n.Signal, reachedNone
	case supervisor:
		return n.Signal, reachedAll
	}
	return n.Signal, reachedGroup
}
