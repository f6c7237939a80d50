//go:build unix

package supervise

import (
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// A supervisor is the state of the supervisor process.
type supervisor struct {
	job    Job
	link   link
	tree   tree
	relay  relay
	killer killer
	result Result

	command int          // its process ID; 0 once it is reaped
	home    int          // the caller's process group
	group   int          // the command's process group, when last seen
	told    map[int]bool // process groups that have got a terminating signal
	toldAll bool         // all groups have
	toldAt  instant      // the time of the last such signal
	settled bool         // see order
	lingers bool         // the command has exited by itself, and the job waits for its steps

	// These are never until they are set, and after they have had their effect.
	deadline instant // the end of the lease
	timeout  instant // the end of job.MaxTime

	killAt instant // never until the job is being stopped
}

// supervise is the life of the supervisor.
func supervise(l link) {
	signals, wake := make(chan os.Signal, signalBuffer), make(chan os.Signal, 1)
	signal.Notify(signals, append(Terminating(), syscall.SIGUSR1, syscall.SIGUSR2)...)
	signal.Notify(wake, syscall.SIGCHLD, syscall.SIGCONT)
	setName(supervisorName)
	job, err := readJob(l.lines)
	orders := receive(l, readOrder)
	first, ok := <-orders
	if err != nil || !ok {
		return
	}
	s := &supervisor{job: job, link: l, told: map[int]bool{}, deadline: first.Deadline, timeout: never, killAt: never}
	if s.deadline <= now() {
		report{Event: ended, Expired: true}.write(l)
		return
	}
	alarm := newAlarm()
	alarm.set(s.deadline)
	if err := s.start(); err != nil {
		errno, _ := errors.AsType[syscall.Errno](err) // there are no other errors
		report{Event: failed, Errno: errno}.write(l)
		return
	}
	report{Event: started, Pid: s.command}.write(l)

	for {
		for len(orders) > 0 { // on a busy machine, a step can take longer than the pause between orders
			s.obey(<-orders)
		}
		next, done := s.step(now())
		if done {
			break
		}
		alarm.set(next)
		select {
		case <-time.After(next.sub(now())):
		case <-wake:
		case sig := <-signals:
			s.caught(sig.(syscall.Signal), now())
		case o, ok := <-orders:
			if ok {
				s.obey(o)
			} else { // the program has died, and the command dies with it
				orders, s.killAt = nil, now()
			}
		}
	}
	s.tree.close()
	report{Event: ended, Result: s.result}.write(l)
}

// start starts the command, and leaves the caller's process group.
func (s *supervisor) start() (err error) {
	s.home, _ = groupID(0) // cannot fail for the caller
	if s.command, s.tree, err = startTree(s.job); err != nil {
		return err
	}
	s.relay = relay{began: now(), latest: map[notice]instant{}}
	s.group = s.home
	s.lookUpGroup()
	if s.job.MaxTime > 0 {
		s.timeout = s.relay.began.add(s.job.MaxTime)
	}
	s.tree.detach()
	return nil
}

func (s *supervisor) obey(o order) {
	if !s.result.Expired && now() < s.deadline { // a late order must not add to the overrun
		s.deadline = o.Deadline
	}
	s.settled = s.settled || o.Settled
	if o.Signal != 0 {
		s.notice(o.notice)
	}
}

// caught handles a signal to the supervisor itself. Its sender took it for the command or the program.
func (s *supervisor) caught(sig syscall.Signal, t instant) {
	switch {
	case t < s.relay.began.add(spread): // perhaps it went to the group before the command was in it
		if terminates(sig) {
			s.notice(notice{Signal: sig, At: s.relay.began, By: bySupervisor})
		}
	case t < s.toldAt.add(5*spread): // the supervisor of an outer job follows up on the same signal
	default:
		s.notice(notice{Signal: sig, At: t, By: bySupervisor})
	}
}

func (s *supervisor) notice(n notice) {
	if n.By != byWitness && terminates(n.Signal) {
		s.result.Interrupted = true
		if s.lingers && s.result.Code == 0 { // the command's success must not hide that its steps are cut short
			s.result.Signal = n.Signal
		}
	}
	s.relay.add(n)
}

func terminates(sig os.Signal) bool { return slices.Contains(Terminating(), sig) }

// step does what is due at the time t. It returns the time of the next step, unless the job is done.
func (s *supervisor) step(t instant) (next instant, done bool) {
	running := s.command != 0
	reap(s.reaped)
	empty := s.command == 0 && s.tree.empty()
	disturbed := s.result.Interrupted || s.result.Signal != 0
	switch {
	case empty && (disturbed || !s.job.Strict):
		return never, true
	case running && s.command == 0:
		report{Event: exited}.write(s.link)
	}

	if t >= s.deadline {
		if !s.result.TimedOut { // otherwise the processes have got SIGTERM
			s.terminate(t, everyGroup)
		}
		s.killAt = min(s.killAt, s.deadline.add(s.job.Overrun))
		s.deadline, s.timeout, s.result.Expired = never, never, true
	}
	working := s.command != 0 || !disturbed && !s.job.LeaveBackground && s.tree.hasSteps()
	if !working {
		s.timeout = never
	}
	if t >= s.timeout {
		s.terminate(t, everyGroup)
		s.timeout, s.result.TimedOut = never, true
	}
	for t >= s.relay.due() {
		s.passOn(s.relay.take())
	}
	switch {
	case !s.settled, s.killAt != never:
	case working:
		if !s.lingers {
			s.lingers = true
			report{Event: lingers}.write(s.link)
		}
	case !disturbed:
		return never, true
	case s.relay.due() == never:
		// A shell often ends before the programs that it runs. Those that are cleaning up after a
		// signal must not get a second one.
		s.terminate(t, func(group int) bool { return !s.toldAll && !s.told[group] })
	}

	next = min(s.deadline, s.timeout, s.relay.due())
	switch {
	case s.killAt == never && s.lingers: // no SIGCHLD announces that a step has become a daemon
		next = min(next, t.add(spread))
	case s.killAt == never:
	case empty:
		return never, true
	case t >= s.killAt:
		next = min(next, t.add(s.killer.kill(s.tree, func(pid int) { report{Event: stuck, Pid: pid}.write(s.link) })))
	default: // no SIGCHLD announces the end of a process group
		next = min(next, s.killAt, t.add(50*time.Millisecond))
	}
	return next, false
}

// reaped records the end of a child, if that is the command.
func (s *supervisor) reaped(pid int, status syscall.WaitStatus) {
	if pid != s.command {
		return
	}
	s.command = 0
	if status.Signaled() {
		s.result.Signal = status.Signal()
	} else {
		s.result.Code = status.ExitStatus()
	}
}

// passOn sends sig to the command. A terminating signal goes to the rest of its process group too,
// since shells do not pass signals on.
func (s *supervisor) passOn(sig syscall.Signal, r reach) {
	s.lookUpGroup()
	lacks := func(group int) bool {
		if group == s.home {
			return r == reachedNone
		}
		return group == s.group && r != reachedAll
	}
	switch {
	case terminates(sig):
		s.tree.signal(lacks, sig)
		s.told[s.home], s.told[s.group], s.toldAt = true, true, now()
		s.toldAll = s.toldAll || r == reachedAll
	case s.command != 0 && lacks(s.group):
		_ = syscall.Kill(s.command, sig) // fails if the command runs as another user
	}
}

// lookUpGroup updates s.group. Commands such as timeout start a group of their own.
func (s *supervisor) lookUpGroup() {
	if group, err := groupID(s.command); s.command != 0 && err == nil {
		s.group = group
	}
}

// terminate asks the processes in some groups to end, and starts the grace period for all.
func (s *supervisor) terminate(t instant, in func(group int) bool) {
	s.tree.signal(in, syscall.SIGTERM, syscall.SIGCONT) // a stopped process cannot clean up
	s.killAt = min(s.killAt, t.add(s.job.Grace))
}
