package bench

import (
	"os"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"

	"example.com/distlock/internal/harness/testbed"
)

// Cores reports how many CPU cores were in use during a load, on average. All fields are 0 on
// other systems than Linux, and those of the servers also if their processes cannot be seen.
type Cores struct {
	Client  float64 `json:"client"`         // by this process
	Servers float64 `json:"servers"`        // by all servers of the backend
	Busiest float64 `json:"busiest_server"` // by the busiest of them
	Idle    float64 `json:"idle"`           // by no process of the machine
	Disk    float64 `json:"idle_for_disk"`  // the part of Idle in which a process waited for the disk
}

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
func (t cpuTimes) cores(earlier cpuTimes, elapsed time.Duration) Cores {
	rate := func(now, before float64) float64 { return max(0, now-before) / elapsed.Seconds() }
	c := Cores{Client: rate(t.client, earlier.client), Idle: rate(t.idle, earlier.idle), Disk: rate(t.disk, earlier.disk)}
	for i := range t.servers {
		used := rate(t.servers[i], earlier.servers[i])
		c.Servers, c.Busiest = c.Servers+used, max(c.Busiest, used)
	}
	return c
}

// meanCores returns the mean of each field.
func meanCores(all []Cores) (m Cores) {
	n := float64(len(all))
	for _, c := range all {
		m = Cores{m.Client + c.Client/n, m.Servers + c.Servers/n, m.Busiest + c.Busiest/n, m.Idle + c.Idle/n, m.Disk + c.Disk/n}
	}
	return m
}

// bound names what limits a load on a machine with the given number of cores. It returns "" if
// the measurements do not tell.
func (c Cores) bound(backend string, cores int) string {
	const full = 0.75 // a resource that is this busy has a queue
	used := c.Client + c.Servers
	saturated := c.Idle <= (1-full)*float64(cores)
	switch {
	case c.Client == 0:
		return ""
	case c.Client >= full*float64(cores):
		return "client CPU"
	case c.Servers == 0:
		return ""
	case saturated && used < float64(cores)/2:
		return "other processes"
	case saturated && c.Client > c.Servers:
		return "client CPU"
	case saturated, onRedis(backend) && c.Busiest >= full: // Redis runs commands on one core
		return "server CPU"
	case !onRedis(backend) && c.Disk >= c.Idle/3:
		return "disk"
	}
	return "round trips"
}

func onRedis(backend string) bool { return backend == "redis" || backend == "redlock" }
