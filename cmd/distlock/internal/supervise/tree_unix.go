//go:build unix

package supervise

import (
	"errors"
	"syscall"
	"time"
)

// A tree is the set of processes that belong to a job.
type tree interface {
	// signal sends signals to the processes in the groups that match, and returns their IDs.
	signal(in func(group int) bool, signals ...syscall.Signal) (pids []int)

	// empty reports whether all processes have ended and were reaped.
	empty() bool

	// hasSteps reports whether a process is left that is no daemon. The command must have been reaped.
	hasSteps() bool

	// detach takes the calling process out of its process group.
	detach()

	// close undoes what starting the command has changed.
	close()
}

func everyGroup(int) bool { return true }

// reap collects the children that have ended, without waiting.
func reap(ended func(pid int, status syscall.WaitStatus)) {
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, syscall.WNOHANG, nil)
		switch {
		case pid > 0:
			ended(pid, status)
		case !errors.Is(err, syscall.EINTR):
			return
		}
	}
}

func discard(int, syscall.WaitStatus) {}

// A killer kills a tree. That can take several rounds, since processes fork in the meantime.
type killer struct {
	began    time.Time
	reported bool
}

// kill runs one round, and returns the pause before the next. After a second, it calls survives
// once with a process that is still there.
func (k *killer) kill(t tree, survives func(pid int)) time.Duration {
	if k.began.IsZero() {
		k.began = time.Now()
	}
	pids := t.signal(everyGroup, syscall.SIGKILL)
	if time.Since(k.began) < time.Second {
		return 2 * time.Millisecond
	}
	if !k.reported && len(pids) > 0 {
		k.reported = true
		survives(pids[0])
	}
	return 200 * time.Millisecond
}

// killOrphans kills the job of a supervisor that has died, and waits for its end. command is 0 if the
// supervisor has not reported the start.
func killOrphans(supervisor, command int, survives func(pid int)) {
	t := orphansOf(supervisor, command)
	for k := (killer{}); t != nil && !t.empty(); reap(discard) {
		time.Sleep(k.kill(t, survives))
	}
}
