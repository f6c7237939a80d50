// Package setup describes the machine and the source code that a run of the benchmark uses.
package setup

import (
	"bufio"
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"github.com/shirou/gopsutil/v4/cpu"

	"example.com/distlock/bench/internal/results"
)

const module = "example.com/distlock"

// Describe returns the set-up of a run that begins at date, without its settings.
func Describe(date time.Time) results.Setup {
	s := results.Setup{
		Date: date, CPU: cpuModel(), Cores: runtime.GOMAXPROCS(0), OS: system(),
		Load: loadAverage(), Go: runtime.Version(), Clients: map[string]string{},
	}
	s.Revision = revision()
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return s
	}
	for _, d := range info.Deps {
		switch d.Path {
		case "github.com/redis/go-redis/v9", "github.com/go-zookeeper/zk", "go.etcd.io/etcd/client/v3":
			s.Clients[d.Path] = d.Version
		}
	}
	return s
}

// revision returns the version of distlock that this program requires, or else the output of git describe for
// distlock's source. Without it, revision returns the version that the build recorded. "go run" records none.
func revision() string {
	info, built := debug.ReadBuildInfo()
	if built {
		for _, d := range info.Deps {
			if d.Path == module && d.Replace == nil {
				return d.Version
			}
		}
	}
	if root, ok := sourceRoot(); ok {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		out, err := exec.CommandContext(ctx, "git", "-C", root, "describe", "--always", "--tags", "--dirty=+changes").Output()
		if err == nil {
			return strings.TrimSpace(string(out))
		}
	}
	if built && info.Main.Path == module && info.Main.Version != "(devel)" {
		return info.Main.Version
	}
	return ""
}

// sourceRoot returns the folder of the module that this program was built from. It
// returns false if the folder is not on this machine, or if -trimpath removed its name.
func sourceRoot() (root string, ok bool) {
	_, here, _, found := runtime.Caller(0)
	root = filepath.Join(filepath.Dir(here), "..", "..", "..") // from bench/internal/setup
	if !found || !filepath.IsAbs(root) {
		return "", false
	}
	info, err := os.Stat(root)
	return root, err == nil && info.IsDir()
}

// FsyncTime measures how long it takes to write 4 KiB to a file in dir and sync it to disk,
// and returns the median. A durable server needs at least this time for each write.
func FsyncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, "distlock-fsync-")
	if err != nil {
		return 0, err
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var times []time.Duration
	for range 21 {
		start := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return 0, err
		}
		if err := f.Sync(); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start))
	}
	return results.Median(times), nil
}

func cpuModel() string {
	f, err := os.Open("/proc/cpuinfo")
	if err != nil {
		return runtime.GOARCH
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if key, value, ok := strings.Cut(lines.Text(), ":"); ok && strings.TrimSpace(key) == "model name" {
			return strings.TrimSpace(value)
		}
	}
	return runtime.GOARCH
}

// BusyCores returns how many cores are in use now, or 0 if that is unknown. The load average would
// also count the compiler that has just built this program.
func BusyCores() float64 {
	percent, err := cpu.Percent(100*time.Millisecond, false)
	if err != nil || len(percent) != 1 {
		return 0
	}
	return percent[0] / 100 * float64(runtime.NumCPU())
}

// loadAverage returns the load average of the last minute.
func loadAverage() string {
	load, err := os.ReadFile("/proc/loadavg")
	if err != nil {
		return "unknown"
	}
	minute, _, _ := strings.Cut(string(load), " ")
	return minute
}

func system() string {
	release, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return strings.TrimSpace(runtime.GOOS + " " + string(bytes.TrimSpace(release)))
}
