//go:build deployments && linux

package incidents

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

var web = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}

// buildService builds examples/service with the work of testdata.
func buildService(t *testing.T) (program string) {
	work, err := filepath.Abs("testdata/work.go")
	must(t, err)
	dir := t.TempDir()
	overlay, program := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "service")
	must(t, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {"work.go": %q}}`, work), 0o600))
	if out, err := exec.Command("go", "build", "-C", root+"/examples/service", "-overlay", overlay, "-o", program).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// A fleet is the replicas of one incident, with their own servers.
type fleet struct {
	t          *testing.T
	program    string
	postgres   *testbed.Server
	redis      *testbed.Server
	database   string // the URL of the data, for new replicas
	server     string // that of their lock server
	prometheus prometheus
}

func newFleet(t *testing.T, program string) *fleet {
	f := &fleet{t: t, program: program, prometheus: startPrometheus(t)}
	f.postgres, f.redis = testbed.Postgres(t, testbed.Own()), testbed.Redis(t, testbed.Own())
	f.database, f.server = f.postgres.PostgresURL(), "redis://"+f.redis.Addr()
	return f
}

func (f *fleet) useEtcd() { f.server = "etcd://" + testbed.Etcd(f.t, 1, testbed.Own()).Addrs()[0] }

func (f *fleet) replica(env ...string) *process {
	cmd := exec.Command(f.program, "-listen", "127.0.0.1:0", "-db", f.database)
	cmd.Env = append([]string{"DISTLOCK_SERVER=" + f.server}, env...)
	p := start(f.t, cmd, "serving url=http://")
	f.prometheus.scrape(p)
	return p
}

// ask returns the status of the answer, or 0 if there is none within the time.
func (p *process) ask(method, path string, patience time.Duration) int {
	ctx, cancel := context.WithTimeout(p.t.Context(), patience)
	defer cancel()
	request, _ := http.NewRequestWithContext(ctx, method, "http://"+p.addr+path, nil)
	response, err := web.Do(request)
	if err != nil {
		return 0
	}
	response.Body.Close()
	return response.StatusCode
}

func (p *process) awaitFailedLiveness() {
	p.t.Helper()
	eventually(p.t, "the liveness probe fails", func() bool {
		return p.ask(http.MethodGet, "/livez", time.Minute) == http.StatusServiceUnavailable
	})
}

func (p *process) pay(order int, patience time.Duration) int {
	return p.ask(http.MethodPost, fmt.Sprintf("/orders/%d/pay", order), patience)
}

// payUntilLog repeats a payment until the log has pattern, since the service waits only a second for its lock server.
func (p *process) payUntilLog(order int, pattern string) (status int) {
	p.t.Helper()
	re := regexp.MustCompile(pattern)
	eventually(p.t, "the log has "+pattern, func() bool {
		status = p.pay(order, 5*time.Second)
		return re.MatchString(p.log())
	})
	return status
}

// keepCalling begins a call at each interval, until the test ends.
func (f *fleet) keepCalling(interval time.Duration, call func()) {
	var calls sync.WaitGroup
	f.t.Cleanup(calls.Wait)
	calls.Go(func() {
		for tick := time.Tick(interval); f.t.Context().Err() == nil; <-tick {
			calls.Go(call)
		}
	})
}

// usualTraffic competes for five orders. Its callers hang up after 1 ms to 4 s: before, in and after their wait.
func (f *fleet) usualTraffic(replicas ...*process) {
	dice := expect.NewDice(f.t)
	for _, p := range replicas {
		f.keepCalling(200*time.Millisecond, func() { p.pay(1+dice.IntN(5), time.Millisecond<<dice.IntN(13)) })
	}
}

// hangingOrder is the one whose payment never returns.
const hangingOrder = 13

func (f *fleet) hangingReplica() *process {
	p := f.replica()
	p.payUntilLog(hangingOrder, fmt.Sprint("charging order=", hangingOrder))
	return p
}
