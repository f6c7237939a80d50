//go:build unix

package supervise

import (
	"os/signal"
	"syscall"
)

// A group is the tree on systems that cannot track descendants: a process group that the command
// leads.
type group struct {
	id       int
	terminal int // the group that gets the terminal back, or 0
}

// startGroup starts the command in a new process group. If the program is in the foreground of the
// terminal at stdin, the group takes its place, so that the command can read. Then the program misses
// Ctrl-C, which a strict job cannot allow.
func startGroup(job Job) (int, tree, error) {
	// The command inherits this. No shell knows its group, so none would continue it after a stop.
	signal.Ignore(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)

	g, attr := &group{}, dieWithParent()
	attr.Setpgid = true
	own, _ := groupID(0) // cannot fail for the caller
	if front, err := foreground(); !job.Strict && err == nil && front == own {
		attr.Foreground, attr.Ctty, g.terminal = true, syscall.Stdin, own
	}
	var err error
	if g.id, err = startCommand(job, attr); err != nil {
		g.close()
		return 0, nil, err
	}
	return g.id, g, nil
}

// groupOf returns the tree that the process pid leads, or nil if pid is 0.
func groupOf(pid int) tree {
	if pid == 0 {
		return nil
	}
	return &group{id: pid}
}

func (g *group) signal(in func(group int) bool, signals ...syscall.Signal) []int {
	if !in(g.id) {
		return nil
	}
	for _, sig := range signals {
		_ = syscall.Kill(-g.id, sig) // fails if the processes have just ended, or run as another user
	}
	return []int{-g.id}
}

func (g *group) empty() bool { return syscall.Kill(-g.id, 0) != nil }

// hasSteps needs no more than empty, since a daemon has left the group.
func (g *group) hasSteps() bool { return !g.empty() }

// detach stays in the session, in order to give the terminal back.
func (g *group) detach() { _ = syscall.Setpgid(0, 0) }

func (g *group) close() {
	if g.terminal != 0 {
		setForeground(g.terminal)
	}
}
