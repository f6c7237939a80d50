package supervise

import (
	"os"
	"os/signal"
	"sync"
	"syscall"
)

// startReaper does the duty of a container's first process, which inherits the orphans of probes and of
// other commands that are started from outside. It leaves the supervisor to the Runner.
func startReaper(supervisor int) (stop func()) {
	if os.Getpid() != 1 {
		return func() {}
	}
	wake := make(chan os.Signal, 1)
	signal.Notify(wake, syscall.SIGCHLD)
	var reaper sync.WaitGroup
	reaper.Go(func() {
		for open := true; open; _, open = <-wake {
			for pid, _ := peekChildren(); pid != 0 && pid != supervisor; pid, _ = peekChildren() {
				_, _ = syscall.Wait4(pid, nil, syscall.WNOHANG, nil) // cannot fail for a child that has ended
			}
		}
	})
	return sync.OnceFunc(func() {
		signal.Stop(wake)
		close(wake)
		reaper.Wait()
	})
}
