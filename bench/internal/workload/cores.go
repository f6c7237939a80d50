package workload

import (
	"os"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/harness/testbed"
)

// cpuTimes are the CPU times that Cores is calculated from, in seconds.
type cpuTimes struct {
	client, idle, disk float64
	servers            []float64
}

func readCPU(servers []*testbed.Server) cpuTimes {
	t := cpuTimes{client: testbed.ProcessCPU(os.Getpid()).Seconds()}
	if machine, err := cpu.Times(false); err == nil && len(machine) == 1 && t.client > 0 {
		t.idle, t.disk = machine[0].Idle+machine[0].Iowait, machine[0].Iowait
	}
	for _, s := range servers {
		t.servers = append(t.servers, testbed.ProcessCPU(s.PID()).Seconds())
	}
	return t
}

// cores returns the average use between an earlier reading and t.
func (t cpuTimes) cores(earlier cpuTimes, elapsed time.Duration) results.Cores {
	rate := func(now, before float64) float64 { return max(0, now-before) / elapsed.Seconds() }
	c := results.Cores{Client: rate(t.client, earlier.client), Idle: rate(t.idle, earlier.idle), Disk: rate(t.disk, earlier.disk)}
	for i := range t.servers {
		used := rate(t.servers[i], earlier.servers[i])
		c.Servers, c.Busiest = c.Servers+used, max(c.Busiest, used)
	}
	return c
}

// meanCores returns the mean of each field.
func meanCores(all []results.Cores) (m results.Cores) {
	n := float64(len(all))
	for _, c := range all {
		m.Client += c.Client / n
		m.Servers += c.Servers / n
		m.Busiest += c.Busiest / n
		m.Idle += c.Idle / n
		m.Disk += c.Disk / n
	}
	return m
}
