package testbed

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// ServerCPU returns the CPU time that the servers have used, or 0 if it is unknown. It is
// known on Linux, for servers that have a [Server.PID].
func ServerCPU(servers []*Server) (sum time.Duration) {
	for _, s := range servers {
		sum += ProcessCPU(s.PID())
	}
	return sum
}

// ProcessCPU returns the CPU time that a process has used, in steps of 10 ms. It returns 0
// if there is no such process, or if the system is not Linux.
func ProcessCPU(pid int) (sum time.Duration) {
	const tick = 10 * time.Millisecond // on all architectures that Go supports
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	// The name of the program is in parentheses and may contain spaces. The fields after
	// it start with number 3. Fields 14 and 15 are the times in user and system mode.
	fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:]))
	for _, f := range fields[14-3 : 16-3] {
		n, _ := strconv.ParseInt(f, 10, 64)
		sum += time.Duration(n) * tick
	}
	return sum
}

// awaitStop waits until a process that got SIGSTOP has stopped, if it is visible in /proc. On a busy machine, its
// other threads go on answering requests until the main one has taken the signal.
func awaitStop(pid int) {
	for began := time.Now(); stillRuns(pid) && time.Since(began) < 5*time.Second; {
		time.Sleep(100 * time.Microsecond)
	}
}

func stillRuns(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !bytes.Contains(stat, []byte(") T "))
}
