package claims

import (
	"fmt"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
)

// unknown is the figure for a cost that the benchmark cannot see.
const unknown = "unknown"

// ServerCPU formats the CPU time of all servers for one cycle of l.
func ServerCPU(l results.Load) string {
	if l.Cores.Servers == 0 || l.CyclesPerSecond == 0 {
		return unknown
	}
	return format.Duration(l.ServerCPU()) + format.Spread(l.ServerTimes)
}

// DiskBytes formats what all servers write to disk for one cycle of l.
func DiskBytes(l results.Load, durability string) string {
	switch bytes := l.MeanDiskBytes(); {
	case bytes >= 1:
		return format.Count(bytes/1000) + " kB" + format.Spread(l.DiskBytes)
	case durability == results.InMemory:
		return "nothing"
	}
	return unknown // or 0 for servers that do write, since Linux does not count on every file system
}

// fleetCost returns a figure about the servers of r's fleet, or "" if there are none or it has no result.
func fleetCost(r *results.Result, figure func(results.Load) string) string {
	if r.Backend == "memory" {
		return ""
	}
	return ifValid(r.Fleet, figure)
}

// serverCost shows what a cycle of distlock costs r's servers under each load.
func serverCost(r *results.Result, _ *comparison) results.Cell {
	if r.Backend == "memory" {
		return noServer
	}
	figure := func(name string, o results.Outcome[results.Load], durability string) string {
		return ifValid(o, func(l results.Load) string {
			return fmt.Sprintf("%s: CPU %s, disk %s", name, ServerCPU(l), DiskBytes(l, durability))
		})
	}
	return ofLoad(r, r.Fleet, func(results.Load) results.Cell {
		return results.Cell{Figure: format.WithDetails(figure("fleet", r.Fleet, r.Durability),
			figure("fleet with fsync", r.FleetFsync, results.OnDisk),
			figure("one busy client", results.Peak(r.ByCallers()), r.Durability),
			figure("a single caller", r.Alone, r.Durability))}
	})
}
