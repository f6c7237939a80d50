package testbed

import (
	"fmt"
	"os"
	"strings"
)

// DiskWrites returns the bytes that the servers have written to disk. They are known on Linux, if each
// server has a [Server.PID], and this process belongs to the same user or to root.
//
// Linux counts each page of its cache that a process changes, but not all that the file system adds. A
// page counts in full, and may be far larger than 4 KiB if a large write has created it.
func DiskWrites(servers []*Server) (sum int64, known bool) {
	for _, s := range servers {
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", s.PID()))
		if err != nil {
			return 0, false
		}
		_, rest, _ := strings.Cut(string(counters), "\nwrite_bytes:")
		var n int64
		if _, err := fmt.Sscan(rest, &n); err != nil {
			return 0, false
		}
		sum += n
	}
	return sum, len(servers) > 0
}
