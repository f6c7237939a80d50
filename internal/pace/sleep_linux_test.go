package pace

import (
	"os"
	"runtime"
	"sync"
	"syscall"
	"testing"
	"time"
)

// The runtime sends SIGURG to preempt goroutines.
func TestSignalsDoNotEndASleep(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	thread := syscall.Gettid()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for range 10 {
			time.Sleep(time.Millisecond)
			if err := syscall.Tgkill(os.Getpid(), thread, syscall.SIGURG); err != nil {
				t.Error(err)
			}
		}
	})
	const d = 50 * time.Millisecond
	start := time.Now()
	sleep(d)
	if took := time.Since(start); took < d {
		t.Errorf("a sleep of %v took %v", d, took)
	}
}
