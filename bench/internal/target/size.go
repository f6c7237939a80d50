package target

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

// A Size is what the servers of a backend keep. A field is NaN if it is unknown.
type Size struct {
	Memory   float64 // live bytes, as the mean of the servers
	Database float64 // bytes in use in etcd's database, as the mean of the servers
	Sockets  float64 // open sockets, as the sum over the servers
}

// Growth returns how much s has grown since before, for each of n locks or clients.
func (s Size) Growth(before Size, n int) Size {
	return Size{
		Memory:   (s.Memory - before.Memory) / float64(n),
		Database: (s.Database - before.Database) / float64(n),
		Sockets:  (s.Sockets - before.Sockets) / float64(n),
	}
}

// Size reads the present size of the servers. It makes ZooKeeper and etcd collect their garbage, so do not
// call it while their CPU time is measured.
func (t *Target) Size(ctx context.Context) (Size, error) {
	if len(t.Servers) == 0 || t.Servers[0].PID() == 0 { // not local processes
		return Size{math.NaN(), math.NaN(), math.NaN()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	sizes, errs := make([]Size, len(t.Servers)), make([]error, len(t.Servers))
	var wg sync.WaitGroup
	for i, server := range t.Servers {
		wg.Go(func() {
			if sizes[i], errs[i] = t.serverSize(ctx, server); errs[i] != nil {
				errs[i] = fmt.Errorf("reading the memory of %s: %w", server.Addr(), errs[i])
			}
		})
	}
	wg.Wait()
	var all Size
	for _, s := range sizes {
		all.Memory += s.Memory / float64(len(sizes))
		all.Database += s.Database / float64(len(sizes))
		all.Sockets += s.Sockets
	}
	return all, errors.Join(errs...)
}

func (t *Target) serverSize(ctx context.Context, server *testbed.Server) (s Size, err error) {
	s = Size{math.NaN(), math.NaN(), sockets(server.PID())}
	switch t.Backend {
	case "redis", "redlock":
		s.Memory, err = redisMemory(ctx, server.Addr())
	case "zookeeper":
		s.Memory, err = javaMemory(ctx, server.PID())
	case "etcd":
		if s.Memory, err = etcdMemory(ctx, server.Addr()); err == nil {
			s.Database, err = etcdDatabase(ctx, server.Addr())
		}
	}
	return s, err
}

// sockets counts the open sockets of a process. It returns NaN if the system is not Linux.
func sockets(pid int) (n float64) {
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

// redisMemory returns the bytes that Redis has allocated, including the buffers of connections.
func redisMemory(ctx context.Context, addr string) (float64, error) {
	c := redis.NewClient(&redis.Options{Addr: addr})
	defer c.Close()
	info, err := c.Info(ctx, "memory").Result()
	if err != nil {
		return 0, err
	}
	return number(info, `used_memory:`)
}

// javaMemory returns the size of a JVM's live objects, or NaN if jcmd is not installed.
func javaMemory(ctx context.Context, pid int) (float64, error) {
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
	return number(string(out), `Total +\d+ +`)
}

// etcdMemory returns the size of etcd's live objects and stacks, or NaN if its profiler is off.
// The heap in /metrics is no substitute: up to half of it is garbage.
func etcdMemory(ctx context.Context, addr string) (float64, error) {
	var profile string
	for range 2 { // a sync.Pool keeps its objects for one collection
		var err error
		profile, err = get(ctx, "http://"+addr+"/debug/pprof/heap?gc=1&debug=1")
		switch {
		case errors.Is(err, errors.ErrUnsupported):
			return math.NaN(), nil
		case err != nil:
			return 0, err
		}
	}
	heap, heapErr := number(profile, `# HeapAlloc = `)
	stacks, stacksErr := number(profile, `# Stack = `)
	return heap + stacks, errors.Join(heapErr, stacksErr)
}

// etcdDatabase returns the size of etcd's database without its free pages.
func etcdDatabase(ctx context.Context, addr string) (float64, error) {
	metrics, err := get(ctx, "http://"+addr+"/metrics")
	if err != nil {
		return 0, err
	}
	return number(metrics, `etcd_mvcc_db_total_size_in_use_in_bytes `)
}

// get returns the page at url. If there is none, the error is errors.ErrUnsupported.
func get(ctx context.Context, url string) (string, error) {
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

// number returns the number that follows the regular expression label at the start of a line.
// If several lines match, it returns the smallest number.
func number(text, label string) (float64, error) {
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
