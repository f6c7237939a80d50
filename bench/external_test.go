package bench

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/bench/internal/chart"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/redistest"
)

const secret = "open-sesame"

// guardedRedis returns the address of a Redis whose user "app" has only the documented permissions.
func guardedRedis(t *testing.T) string {
	return testbed.Redis(t, testbed.RedisPassword(secret), testbed.RedisUser("app", secret, redistest.DocumentedRules(t, "redis")...)).Addr()
}

// keysUnder returns the keys of a guardedRedis that begin with prefix.
func keysUnder(t *testing.T, addr, prefix string) []string {
	c := redis.NewClient(&redis.Options{Addr: addr, Password: secret})
	defer c.Close()
	keys, err := c.Keys(t.Context(), prefix+"*").Result()
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func wantNoSecret(t *testing.T, r *Report, progress string) {
	t.Helper()
	for name, write := range writers(r) {
		if out := render(t, write) + progress; strings.Contains(out, secret) {
			t.Errorf("%s or the progress has the password:\n%s", name, out)
		}
	}
}

// A writerFunc lets a test act on the progress.
type writerFunc func(line string)

func (f writerFunc) Write(p []byte) (int, error) { f(string(p)); return len(p), nil }

func TestGivenServers(t *testing.T) {
	t.Parallel()
	addr, file := guardedRedis(t), filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	var progress strings.Builder
	r, err := Run(t.Context(), Config{
		Servers: []string{
			"redis://app@" + addr + "?prefix=distlock:limited&password_file=" + file,
			"redis://:" + secret + "@" + addr + "?prefix=quarantined&quarantine=2s",
		},
		Workloads: []string{"alone", "reentry", "crash"}, Duration: 30 * time.Millisecond, Warmup: time.Millisecond, CrashTTL: 2100 * time.Millisecond, Crashes: 1,
		Progress: writerFunc(func(line string) {
			progress.WriteString(line)
			_ = os.Remove(file) // like a pipe, it can be read only once
		}),
	})
	if err != nil {
		t.Fatal(err)
	}
	if r.Err() != nil {
		t.Fatal(r.problems())
	}
	wantNoSecret(t, r, progress.String())
	for i, ttl := range []time.Duration{2100 * time.Millisecond, 2 * time.Second} {
		res := r.Results[i]
		if res.Title != fmt.Sprint("Redis #", i+1) || res.Crash.Value.TTL != ttl || !res.Plain.Alone.Ran || res.Alone.Value.RequestsPerCycle == 0 {
			t.Errorf("%+v", res)
		}
	}
	if keys := keysUnder(t, addr, "quarantined"); len(keys) > 0 {
		t.Errorf("left behind: %q", keys)
	}
}

func TestGivenServersInterrupted(t *testing.T) {
	t.Parallel()
	addr := guardedRedis(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r, err := Run(ctx, Config{Servers: []string{"redis://:" + secret + "@" + addr + "?prefix=interrupted"}, Progress: writerFunc(func(line string) {
		if strings.Contains(line, "warm up") {
			if len(keysUnder(t, addr, "interrupted:bench-")) == 0 {
				t.Error("nothing was written")
			}
			cancel()
		}
	})})
	if err != nil || !r.Interrupted {
		t.Fatalf("%+v, %v", r, err)
	}
	if keys := keysUnder(t, addr, "interrupted"); len(keys) > 0 {
		t.Errorf("left behind: %q", keys)
	}
}

func TestGivenServersAreChecked(t *testing.T) {
	t.Parallel()
	addr := guardedRedis(t)
	good := "redis://:" + secret + "@" + addr + "?prefix=checked"
	for _, c := range []struct {
		cfg  Config
		says string
	}{
		{Config{Servers: []string{good, "redis://app:not-" + secret + "@" + addr}}, "redis://" + addr + ": "},
		{Config{Servers: []string{"redis://app:" + secret + "@" + addr + "?prefix=other"}}, " ~other:* "},
		{Config{Servers: []string{good, "etcd://u:" + secret + "@127.0.0.1:1"}}, "connection refused"},
		{Config{Servers: []string{good, "redis://:" + secret + "@"}}, "server 2 of 2"},
		{Config{Servers: []string{good}, Backends: []string{"redis"}}, "-backends"},
		{Config{Servers: []string{good}, Provider: "auto"}, "-provider"},
		{Config{Servers: []string{good}, Workloads: []string{"hot", "loss"}}, "loss kills servers"},
		{Config{Servers: slices.Repeat([]string{good}, maxColumns+1)}, "do not fit"},
	} {
		r, err := Run(t.Context(), c.cfg)
		if r != nil || err == nil || !strings.Contains(err.Error(), c.says) || strings.Contains(err.Error(), secret) {
			t.Errorf("%v: want %q, without the password", err, c.says)
		}
	}
	if keys := keysUnder(t, addr, "checked"); len(keys) > 0 {
		t.Errorf("left behind: %q", keys)
	}
}

func TestExternalProviderRefusesURL(t *testing.T) {
	for _, name := range []string{"REDIS", "ZOOKEEPER", "ETCD"} {
		t.Setenv("DISTLOCK_TESTBED_"+name, "x://user:"+secret+"@127.0.0.1:1")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	var progress bytes.Buffer
	r, err := Run(ctx, Config{Provider: "external", Progress: &progress})
	if err != nil {
		t.Fatal(err)
	}
	wantNoSecret(t, r, progress.String())
	for _, res := range r.Results {
		if !strings.Contains(res.Failure, "-server") {
			t.Errorf("%s: %q", res.Backend, res.Failure)
		}
	}
}

// Nothing is known about the machines of given servers, so their speed confirms no claim.
func TestGivenServersHaveNoVerdictOnSpeed(t *testing.T) {
	t.Parallel()
	r := readReport(t, "../docs/comparison.json")
	for len(r.Results) < maxColumns {
		r.Results = append(r.Results, new(*r.Results[0]))
	}
	styles := map[chart.Style]bool{}
	for _, res := range r.Results {
		res.URL, styles[r.chartStyle(res)] = res.Backend+"://host", true
	}
	if len(styles) != maxColumns {
		t.Errorf("%d columns have %d styles", maxColumns, len(styles))
	}
	r.Table = compare(r.Results, r.Setup.Cores)
	for _, row := range []string{"performance", "acquire latency", "speed ranking"} {
		for _, backend := range claimed {
			if c := cellOf(t, r.Table, row, backend); c.Verdict != NotComparable {
				t.Errorf("%s: %+v", row, c)
			}
		}
	}
	for name, write := range writers(r) {
		for _, untrue := range []string{"on loopback", "shared cores", "cores shared", "second cluster", "on one machine", "times the rate"} {
			if strings.Contains(render(t, write), untrue) {
				t.Errorf("%s says %q", name, untrue)
			}
		}
	}
}

// A rival that cannot ask the servers proves nothing.
func TestRivalNeedsAnAnswer(t *testing.T) {
	t.Parallel()
	on := serve(t, "redis")
	c, err := on.dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	held, err := c.Lock(t.Context(), testbed.Name(t))
	if err != nil {
		t.Fatal(err)
	}
	defer held.Unlock()
	if violations, err := on.rival(t.Context(), held); len(violations) > 0 || err != nil {
		t.Errorf("%q, %v", violations, err)
	}
	via, links := on.behindProxies()
	links.close()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := via.rival(ctx, held); err == nil {
		t.Error("no error without a server")
	}
}
