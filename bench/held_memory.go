package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
)

// A heldSize is what the servers of a backend keep. A field is NaN if it is unknown.
type heldSize struct {
	memory   float64 // live bytes, as the mean of the servers
	database float64 // bytes in use in etcd's database, as the mean of the servers
	sockets  float64 // open sockets, as the sum over the servers
}

// A heldGauge reads the present size of the servers.
type heldGauge func(context.Context) (heldSize, error)

// growth returns how much s has grown since before, for each of n locks or clients.
func (s heldSize) growth(before heldSize, n int) heldSize {
	return heldSize{
		memory:   (s.memory - before.memory) / float64(n),
		database: (s.database - before.database) / float64(n),
		sockets:  (s.sockets - before.sockets) / float64(n),
	}
}

// heldSize is the heldGauge of t. It makes ZooKeeper and etcd collect their garbage, so do not
// call it while their CPU time is measured.
func (t *target) heldSize(ctx context.Context) (heldSize, error) {
	if len(t.servers) == 0 || t.servers[0].PID() == 0 { // not local processes
		return heldSize{math.NaN(), math.NaN(), math.NaN()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sizes, errs := make([]heldSize, len(t.servers)), make([]error, len(t.servers))
	var wg sync.WaitGroup
	for i, server := range t.servers {
		wg.Go(func() {
			if sizes[i], errs[i] = t.heldServerSize(ctx, server); errs[i] != nil {
				errs[i] = fmt.Errorf("reading the memory of %s: %w", server.Addr(), errs[i])
			}
		})
	}
	wg.Wait()
	var all heldSize
	for _, s := range sizes {
		all.memory += s.memory / float64(len(sizes))
		all.database += s.database / float64(len(sizes))
		all.sockets += s.sockets
	}
	return all, errors.Join(errs...)
}

func (t *target) heldServerSize(ctx context.Context, server *testbed.Server) (s heldSize, err error) {
	s = heldSize{math.NaN(), math.NaN(), heldSockets(server.PID())}
	switch t.backend {
	case "redis", "redlock":
		s.memory, err = heldRedisMemory(ctx, server.Addr())
	case "zookeeper":
		s.memory, err = heldJavaMemory(ctx, server.PID())
	case "etcd":
		if s.memory, err = heldEtcdMemory(ctx, server.Addr()); err == nil {
			s.database, err = heldEtcdDatabase(ctx, server.Addr())
		}
	}
	return s, err
}

// heldSockets counts the open sockets of a process. It returns NaN if the system is not Linux.
func heldSockets(pid int) (n float64) {
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	files, err := os.ReadDir(dir)
	if err != nil {
		return math.NaN()
	}
	for _, f := range files {
		if link, err := os.Readlink(filepath.Join(dir, f.Name())); err == nil && strings.HasPrefix(link, "socket:") {
			n++
		}
	}
	return n
}

// heldRedisMemory returns the bytes that Redis has allocated, including the buffers of connections.
func heldRedisMemory(ctx context.Context, addr string) (float64, error) {
	c := redis.NewClient(&redis.Options{Addr: addr})
	defer c.Close()
	info, err := c.Info(ctx, "memory").Result()
	if err != nil {
		return 0, err
	}
	return heldNumber(info, `used_memory:`)
}

// heldJavaMemory returns the size of a JVM's live objects, or NaN if jcmd is not installed.
func heldJavaMemory(ctx context.Context, pid int) (float64, error) {
	// A histogram begins with a full collection. Three out of four leave some garbage in place,
	// which the histogram counts. So the smallest of four is right.
	commands := strings.Repeat("GC.class_histogram\n", 4)
	out, err := exec.CommandContext(ctx, "jcmd", strconv.Itoa(pid), commands).CombinedOutput()
	switch {
	case errors.Is(err, exec.ErrNotFound):
		return math.NaN(), nil
	case err != nil:
		return 0, fmt.Errorf("jcmd: %w: %s", err, out)
	}
	return heldNumber(string(out), `Total +\d+ +`)
}

// heldEtcdMemory returns the size of etcd's live objects and stacks, or NaN if its profiler is off.
// The heap in /metrics is no substitute: up to half of it is garbage.
func heldEtcdMemory(ctx context.Context, addr string) (float64, error) {
	var profile string
	for range 2 { // a sync.Pool keeps its objects for one collection
		var err error
		profile, err = heldGet(ctx, "http://"+addr+"/debug/pprof/heap?gc=1&debug=1")
		switch {
		case errors.Is(err, errors.ErrUnsupported):
			return math.NaN(), nil
		case err != nil:
			return 0, err
		}
	}
	heap, heapErr := heldNumber(profile, `# HeapAlloc = `)
	stacks, stacksErr := heldNumber(profile, `# Stack = `)
	return heap + stacks, errors.Join(heapErr, stacksErr)
}

// heldEtcdDatabase returns the size of etcd's database without its free pages.
func heldEtcdDatabase(ctx context.Context, addr string) (float64, error) {
	metrics, err := heldGet(ctx, "http://"+addr+"/metrics")
	if err != nil {
		return 0, err
	}
	return heldNumber(metrics, `etcd_mvcc_db_total_size_in_use_in_bytes `)
}

// heldGet returns the page at url. If there is none, the error is errors.ErrUnsupported.
func heldGet(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return "", err
	}
	req.Close = true // an idle connection would count as a client's
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
		page, err := io.ReadAll(resp.Body)
		return string(page), err
	case http.StatusNotFound:
		return "", fmt.Errorf("%s: %w", url, errors.ErrUnsupported)
	}
	return "", fmt.Errorf("%s: %s", url, resp.Status)
}

// heldNumber returns the number that follows the regular expression label at the start of a line.
// If several lines match, it returns the smallest number.
func heldNumber(text, label string) (float64, error) {
	lines := regexp.MustCompile(`(?m)^`+label+`(\S+)`).FindAllStringSubmatch(text, -1)
	if lines == nil {
		return 0, fmt.Errorf("no line begins with %q", label)
	}
	least := math.Inf(1)
	for _, line := range lines {
		n, err := strconv.ParseFloat(line[1], 64)
		if err != nil {
			return 0, err
		}
		least = min(least, n)
	}
	return least, nil
}

// heldGrowth formats a field of a heldSize. Noise can make a growth of nothing negative.
func heldGrowth(v float64) string {
	if math.IsNaN(v) {
		return "–"
	}
	return count(max(0, math.Round(v*10)/10))
}
