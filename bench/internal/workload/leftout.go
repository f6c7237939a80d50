package workload

import (
	"errors"
	"runtime"

	"example.com/distlock/bench/internal/setup"
	"example.com/distlock/internal/harness/testbed"
)

// The reasons in this file are short, since the summary has only two lines for all of them.

// errNoMemberDelay says why a cluster has no latency at a distance. A delay for the clients alone would flatter it.
var errNoMemberDelay = errors.New("published ports allow no proxy between members")

// noteUnknownCosts says in the report which costs of a load on these servers cannot be read.
func (r *runner) noteUnknownCosts(servers []*testbed.Server) {
	s := &r.report.Setup
	switch _, known := testbed.DiskWrites(servers); {
	case runtime.GOOS != "linux":
		s.LeaveOut("CPU time, cores in use, disk writes", "needs Linux")
	case len(servers) == 0 || servers[0].PID() == 0:
		s.LeaveOut("servers' CPU time and disk writes", "processes not visible")
	case !known:
		s.LeaveOut("disk writes", "no access to the servers' counters")
	}
}

// measureFsync times the disk of the servers. Call it when they no longer write.
func (r *runner) measureFsync() {
	switch s := &r.report.Setup; {
	case s.Published:
		s.LeaveOut("fsync time", "servers may use another disk")
	case s.Provider == "processes" || s.Provider == "containers": // their volumes are usually on the same disk
		dir, err := testbed.DiskDir()
		if err == nil {
			s.Fsync, err = setup.FsyncTime(dir)
		}
		if err != nil {
			s.LeaveOut("fsync time", err.Error())
		}
	}
}
