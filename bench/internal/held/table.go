package held

import (
	"fmt"
	"io"
	"math"
	"strings"
	"text/tabwriter"
	"time"

	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

// writeTable writes a Markdown table with a column for each backend.
func writeTable(w io.Writer, costs []Cost) error {
	table := tabwriter.NewWriter(w, 0, 0, 1, ' ', 0)
	row := func(label string, cell func(Cost) string) {
		cells := []string{label}
		for _, c := range costs {
			cells = append(cells, cell(c))
		}
		fmt.Fprintf(table, "| %s\t|\n", strings.Join(cells, "\t| "))
	}
	row("", func(c Cost) string { return results.Title(c.backend) })
	row("---", func(Cost) string { return "---" })
	row("time to lock all", func(c Cost) string { return format.Duration(c.Locking.Took) })
	row("heap per lock, bytes", func(c Cost) string { return format.Count(float64(c.heap)) })
	row("goroutines", func(c Cost) string { return format.Thousands(c.goroutines) })
	row("holding: requests/s", func(c Cost) string { return perSecond(c.holding, c.holding.Requests) })
	row("holding: round trips/s", func(c Cost) string { return perSecond(c.holding, c.holding.RoundTrips) })
	row("holding: client CPU", func(c Cost) string { return ofCore(c.holding, c.holding.ClientCPU) })
	row("holding: server CPU", func(c Cost) string { return ofCore(c.holding, c.holding.ServerCPU) })
	row("Close: time", func(c Cost) string { return format.Duration(c.Closing.Took) })
	row("Close: requests", func(c Cost) string { return format.Thousands(int(c.Closing.Requests)) })
	row("Close: round trips", func(c Cost) string { return format.Thousands(int(c.Closing.RoundTrips)) })
	row("time to check that all are free", func(c Cost) string { return format.Duration(c.checking.Took) })
	row("server memory per held lock, bytes", func(c Cost) string { return growth(c.held.Memory) })
	row("server memory per released name, bytes", func(c Cost) string { return growth(c.released.Memory) })
	row("database per held lock, bytes", func(c Cost) string { return growth(c.held.Database) })
	row("database per released name, bytes", func(c Cost) string { return growth(c.released.Database) })
	row("clients with one lock each", func(c Cost) string { return format.Thousands(c.clients.n) })
	row("clients: connections of each", func(c Cost) string { return growth(c.clients.each.Sockets) })
	row("clients: server memory for each, bytes", func(c Cost) string { return growth(c.clients.each.Memory) })
	row("clients: requests/s", func(c Cost) string { return perSecond(c.clients.holding, c.clients.holding.Requests) })
	row("clients: server CPU", func(c Cost) string { return ofCore(c.clients.holding, c.clients.holding.ServerCPU) })
	row("no clients: server CPU", func(c Cost) string { return ofCore(c.clients.idle, c.clients.idle.ServerCPU) })
	return table.Flush()
}

func perSecond(u target.Usage, n int64) string { return format.Count(float64(n) / u.Took.Seconds()) }

// ofCore formats a CPU time as a share of one core.
func ofCore(u target.Usage, cpu time.Duration) string {
	if cpu == 0 {
		return "–" // unknown, or too short to measure
	}
	return format.Percent(cpu.Seconds() / u.Took.Seconds())
}

// growth formats a field of a target.Size. Noise can make a growth of nothing negative.
func growth(v float64) string {
	if math.IsNaN(v) {
		return "–"
	}
	return format.Count(max(0, math.Round(v*10)/10))
}
