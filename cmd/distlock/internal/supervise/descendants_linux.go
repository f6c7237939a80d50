package supervise

import (
	"os"
	"os/signal"
	"slices"
	"strconv"
	"sync"
	"syscall"
)

// canTrackDescendants makes this process a child subreaper, and reports whether it can find its
// descendants. It cannot if /proc is missing, or shows another PID namespace.
var canTrackDescendants = sync.OnceValue(func() bool {
	self, _ := os.Readlink("/proc/self")
	return becomeSubreaper() && self == strconv.Itoa(os.Getpid())
})

// startTree starts the job's command, and returns its process ID.
func startTree(job Job) (int, tree, error) {
	if !canTrackDescendants() {
		return startGroup(job)
	}
	pid, err := startCommand(job, dieWithParent())
	return pid, descendants{sessions: []int{sessionID(0), pid}}, err
}

// orphansOf returns the processes that a dead supervisor, not reaped yet, has left to this process.
func orphansOf(supervisor, command int) tree {
	if p, ok := readProcess(supervisor); ok && canTrackDescendants() {
		return orphans{descendants{since: p}}
	}
	return groupOf(command)
}

// descendants is the tree of all processes below this one, which is a child subreaper.
type descendants struct {
	since    process // children that are older than this one do not count
	sessions []int   // of the job's steps: the caller's, and the one that the command may begin
}

// signal walks the tree from the top: a shell that saw its child end first would start its next step.
func (d descendants) signal(in func(group int) bool, signals ...syscall.Signal) (pids []int) {
	childrenOf, seen := childLister(), map[int]bool{}
	var visit func(pid int)
	visit = func(pid int) {
		group, err := groupID(pid)
		if seen[pid] || err != nil {
			return
		}
		seen[pid] = true
		children := childrenOf(pid) // before a signal makes them orphans
		if in(group) {
			pids = append(pids, pid)
			for _, sig := range signals {
				_ = syscall.Kill(pid, sig) // fails if it has just ended, or runs as another user
			}
		}
		for _, child := range children {
			visit(child)
		}
	}
	for range 2 { // the second time for those whose parent has ended during the first
		for _, pid := range slices.Backward(childrenOf(os.Getpid())) { // the newest may be about to fork and exit
			if d.includes(pid) {
				visit(pid)
			}
		}
	}
	return pids
}

func (d descendants) includes(child int) bool {
	if d.since == (process{}) {
		return true
	}
	p, ok := readProcess(child)
	return !ok || !p.olderThan(d.since)
}

// empty asks the kernel, which cannot miss a process as a walk of /proc can.
func (descendants) empty() bool {
	_, exist := peekChildren()
	return !exist
}

// hasSteps looks only at the children: a step is one of them, or is below one that is a step too. None is
// reaped meanwhile, so a step that forks and exits cannot hide.
func (d descendants) hasSteps() bool {
	children := childLister()(os.Getpid())
	if len(children) == 0 {
		return !d.empty() // /proc may hide them
	}
	return slices.ContainsFunc(children, func(pid int) bool { return slices.Contains(d.sessions, sessionID(pid)) })
}

// detach starts a new session. A parent in another group of the same session would change what the
// terminal does with the command's group: it would no longer count as orphaned.
func (descendants) detach() {
	signal.Ignore(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU) // drops one that is pending
	_, _ = syscall.Setsid()                                          // fails only for the leader of a group
}

func (descendants) close() {}

// orphans is the tree of a process that has other children too. It inherits those if a shell
// replaces itself with the program.
type orphans struct{ descendants }

// empty counts zombies, so a process that forks and exits during the walk cannot hide.
func (o orphans) empty() bool { return len(o.signal(everyGroup)) == 0 }
