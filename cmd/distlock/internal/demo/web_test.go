//go:build linux

package demo

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// A testSite is a running Serve.
type testSite struct {
	url string
	end func() (terminal string) // ends Serve, and returns its output
}

func serve(t *testing.T) testSite {
	testbed.Redis(t)                                                      // skips the test if servers are not installed
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context())) // a tab must close before its site ends
	r, w := io.Pipe()
	go func() { w.CloseWithError(Serve(ctx, Config{}, 0, w)) }()
	out := bufio.NewReader(r)
	first, err := out.ReadString('\n')
	if err != nil {
		t.Error(err)
	}
	rest := make(chan string)
	go func() {
		text, err := io.ReadAll(out)
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Serve returned %v", err)
		}
		rest <- strings.TrimSpace(string(text))
	}()
	end := sync.OnceValue(func() string {
		cancel()
		return <-rest
	})
	t.Cleanup(func() { t.Log(end()) })
	return testSite{strings.Fields(first)[1], end}
}

// do sends a request, such as "GET /", that must get this status.
func (s testSite) do(t *testing.T, request, body string, status int, header ...string) *http.Response {
	t.Helper()
	method, path, _ := strings.Cut(request, " ")
	req, _ := http.NewRequestWithContext(t.Context(), method, s.url+path, strings.NewReader(body))
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	req.Host = req.Header.Get("Host")
	resp, err := (&http.Client{Timeout: time.Minute}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != status {
		t.Fatalf("%s %s %q: got %s, want %d", request, body, header, resp.Status, status)
	}
	return resp
}

func readUntil(t *testing.T, reports *json.Decoder, what string, done func(report) bool) {
	t.Helper()
	for {
		var r report
		if err := reports.Decode(&r); err != nil {
			t.Fatalf("waiting until %s: %v", what, err)
		}
		if done(r) {
			return
		}
	}
}

func TestRefusedRequests(t *testing.T) {
	tier.Slow(t)
	s := serve(t)
	for _, header := range [][]string{
		{"Sec-Fetch-Site", "cross-site"},
		{"Sec-Fetch-Site", "same-site"},
		{"Origin", "http://127.0.0.1:1"},
		{"Origin", "null"},
		{"Host", "rebound.example", "Origin", "http://rebound.example", "Sec-Fetch-Site", "same-origin"},
		{"Host", "localhost.example"},
	} {
		s.do(t, "POST /play/redlock/1", "", http.StatusForbidden, header...)
		s.do(t, "POST /control", "{}", http.StatusForbidden, header...)
	}
	for _, request := range []string{"GET /play/redlock/1", "POST /play/redlock/0", "POST /play/redlock/7", "POST /play/counter/1"} {
		s.do(t, request, "", http.StatusNotFound)
	}
	s.do(t, "POST /control", `{"Do": "kill", "Server": 0}`, http.StatusConflict)
	if out := s.end(); out != "" {
		t.Error("a scene was started")
	}
}

func TestForwardedPort(t *testing.T) {
	tier.Slow(t)
	s := serve(t)
	forward, err := faultproxy.New(strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer forward.Close()
	s.url = "http://" + strings.Replace(forward.Addr(), "127.0.0.1", "localhost", 1)
	reports := json.NewDecoder(s.do(t, "POST /play/redlock/1", "", http.StatusOK, "Origin", s.url).Body)
	readUntil(t, reports, "the scene ends", func(r report) bool { return r.Conclusion != "" })
}

func TestEndOfScene(t *testing.T) {
	tier.Slow(t)
	s := serve(t)
	before := children()
	left := func() []string {
		return slices.DeleteFunc(children(), func(pid string) bool { return slices.Contains(before, pid) })
	}
	play := func() (*json.Decoder, io.Closer) {
		body := s.do(t, "POST /play/watchdog/2", "", http.StatusOK).Body
		reports := json.NewDecoder(body)
		readUntil(t, reports, "the scene begins", func(r report) bool { return r.Frame != nil && r.Frame.Event != nil })
		if pids := left(); len(pids) != 4 {
			t.Fatalf("processes %v are running, want A, B, Redis and the testbed's janitor", pids)
		}
		return reports, body
	}

	first, _ := play()
	_, second := play()
	readUntil(t, first, "the second scene ends the first", func(r report) bool { return strings.Contains(r.Error, "another scene") })
	second.Close()
	for start := time.Now(); len(left()) > 0; time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > patience {
			t.Fatal("the scene goes on without its page")
		}
	}
	play()
	if s.end(); len(left()) > 0 {
		t.Error("Serve returned before the scene had cleaned up")
	}
}

// children returns the IDs of the processes that this one has started.
func children() (pids []string) {
	files, _ := filepath.Glob("/proc/[0-9]*/status")
	for _, file := range files {
		if status, _ := os.ReadFile(file); strings.Contains(string(status), fmt.Sprintf("\nPPid:\t%d\n", os.Getpid())) {
			pids = append(pids, filepath.Base(filepath.Dir(file)))
		}
	}
	return pids
}

func TestControls(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := serve(t)
	reports := json.NewDecoder(s.do(t, "POST /play/playground/2", "", http.StatusOK).Body) // Redlock
	for _, bad := range []string{
		``, `{"Do": "eat", "Actor": "A"}`, `{"Do": "freeze", "Actor": "C"}`, `{"Do": "kill"}`, `{"Do": "kill", "Server": 5}`, `{"Do": "cut", "Actor": "A", "Server": -1}`,
	} {
		s.do(t, "POST /control", bad, http.StatusBadRequest)
	}
	for _, c := range []struct {
		control string
		done    func(*frame) bool
	}{
		{`{"Do": "freeze", "Actor": "B"}`, func(f *frame) bool { return f.Actors[1].State == frozen && f.Actors[0].Work > 0 }},
		{`{"Do": "kill", "Server": 0}`, func(f *frame) bool { return f.Servers[0].State == dead }},
		{`{"Do": "cut", "Actor": "A", "Server": 1}`, func(f *frame) bool { return f.Servers[1].Owner == "" && f.Servers[2].Owner == "A" }},
		{`{"Do": "cut", "Actor": "A"}`, func(f *frame) bool { return !f.Actors[0].Acts && f.Servers[2].Owner == "" }},
		{`{"Do": "restart", "Server": 0}`, func(f *frame) bool { return !f.Servers[0].Silent }},
		{`{"Do": "heal", "Actor": "A"}`, func(f *frame) bool { return f.Actors[0].Acts }},
		{`{"Do": "wake", "Actor": "B"}`, func(f *frame) bool { return f.Actors[1].Acts }},
	} {
		for range 2 { // as after a double click
			s.do(t, "POST /control", c.control, http.StatusNoContent)
		}
		readUntil(t, reports, c.control+" has its effect", func(r report) bool { return r.Frame != nil && r.Frame.At > 0 && c.done(r.Frame) })
	}
}

// No server of etcd answers until a second one runs, so a restart must not block the next control.
func TestRestartOfAllServers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := serve(t)
	reports := json.NewDecoder(s.do(t, "POST /play/playground/4", "", http.StatusOK).Body)
	await := func(text string) {
		readUntil(t, reports, "somebody "+text, func(r report) bool {
			return r.Frame != nil && r.Frame.Event != nil && strings.Contains(r.Frame.Event.Text, text)
		})
	}
	for _, c := range [][2]string{{"kill", "dies"}, {"restart", "reads its data"}} {
		for i := range 3 {
			s.do(t, "POST /control", fmt.Sprintf(`{"Do": %q, "Server": %d}`, c[0], i), http.StatusNoContent)
			await(c[1])
		}
	}
	await("reads the balance")
}

func TestWhoActsAfterTheLease(t *testing.T) {
	for _, c := range []struct {
		state       state
		blind, acts bool
	}{{running, false, false}, {running, true, true}, {frozen, false, true}, {dead, true, false}} {
		a := actor{s: &stage{}, view: actorView{State: c.state, Blind: c.blind, Belief: holding, Token: 1, validUntil: time.Now()}}
		if got := a.viewAt(time.Now()).Acts; got != c.acts {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

// Whether late votes arrive before the end of a scene is a matter of luck, so this one is made up.
func TestLateVote(t *testing.T) {
	a := actor{name: "A", s: &stage{ballot: ballot{Outcome: "lost"}, serverViews: []serverView{{State: running}}}}
	a.follow(&message{Vote: &vote{TTL: longTTL}, At: time.Now()})
	if node := a.s.serverViews[0]; node.Vote != "late" || node.Owner != "" {
		t.Errorf("the node shows the vote %q and the key of %q", node.Vote, node.Owner)
	}
}
