//go:build install && unix

package docs

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) { testbed.Main(m) }

// TestInstalledWalk does what the README and the walk tell a new user to do.
func TestInstalledWalk(t *testing.T) {
	const walk = "docs/using/first-lock.md"
	server := testbed.Redis(t, testbed.Own())
	m := newModule(t, server.Addr())
	outputs := blocks(t, walk, "")

	m.save(blocks(t, walk, "go")[0])
	m.shell(blocks(t, walk, "sh")[0])
	holder := m.start("working with token")
	waiter := m.start("waiting")
	holder.signal(syscall.SIGKILL)
	waiter.await("working with token")
	server.Kill(t)
	loss, _, _ := strings.Cut(outputs[0], ": server") // the rest depends on the moment
	waiter.await(loss)

	server.Restart(t, false)
	m.save(blocks(t, walk, "go")[1])
	m.shell("go mod tidy && go build")
	frozen := m.start("working with token")
	frozen.signal(syscall.SIGSTOP)
	m.start("result: <nil>")
	frozen.signal(syscall.SIGCONT)
	frozen.await(outputs[1])
	db := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer db.Close()
	if balance, err := db.Get(t.Context(), "balance:{account/7}").Result(); balance != "-30" {
		t.Errorf("the balance is %q (%v), want -30", balance, err)
	}

	m = newModule(t, server.Addr())
	m.save(blocks(t, "README.md", "go")[1])
	if out := m.shell(blocks(t, "README.md", "sh")[1]); strings.Count(out, "result: <nil>") != 2 {
		t.Errorf("the README's program must succeed in memory and on Redis:\n%s", out)
	}
}

// blocks returns the code blocks of a page that are in the given language.
func blocks(t *testing.T, page, language string) (code []string) {
	text, err := os.ReadFile(filepath.Join(root, page))
	must(t, err)
	for _, c := range parse(string(text)).code {
		if c.language == language && strings.HasSuffix(c.text, "\n") { // a block, not a span
			code = append(code, c.text)
		}
	}
	return code
}

// A module is the reader's folder "withdraw", beside a checkout of distlock.
type module struct {
	t          *testing.T
	dir, redis string
}

func newModule(t *testing.T, redis string) module {
	checkout, err := filepath.Abs(root)
	must(t, err)
	m := module{t, filepath.Join(t.TempDir(), "withdraw"), redis}
	must(t, os.Mkdir(m.dir, 0o700))
	must(t, os.Symlink(checkout, filepath.Join(m.dir, "..", "distlock")))
	return m
}

// addr is the address of Redis on the pages. The tests replace it with that of their own server.
const addr = "localhost:6379"

func (m module) save(program string) {
	if !strings.Contains(program, addr) {
		m.t.Fatalf("the program does not name %s, so it would not use the test's server:\n%s", addr, program)
	}
	must(m.t, os.WriteFile(filepath.Join(m.dir, "main.go"), []byte(strings.ReplaceAll(program, addr, m.redis)), 0o600))
}

func (m module) shell(script string) string {
	cmd := exec.CommandContext(m.t.Context(), "sh", "-ec", strings.ReplaceAll(script, addr, m.redis))
	cmd.Dir = m.dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// start starts the program, and waits until it has printed want.
func (m module) start(want string) *process {
	r, w, err := os.Pipe()
	must(m.t, err)
	defer w.Close()
	cmd := exec.CommandContext(m.t.Context(), filepath.Join(m.dir, "withdraw"))
	cmd.Stderr = w
	must(m.t, cmd.Start())
	m.t.Cleanup(func() {
		_ = cmd.Wait() // the end of the test's context has killed it
		r.Close()
	})
	must(m.t, r.SetReadDeadline(time.Now().Add(2*time.Minute)))
	p := &process{m.t, cmd.Process, bufio.NewScanner(r)}
	p.await(want)
	return p
}

type process struct {
	t      *testing.T
	os     *os.Process
	stderr *bufio.Scanner
}

func (p *process) signal(s os.Signal) { must(p.t, p.os.Signal(s)) }

// await waits for a line that contains want, with any numbers in place of its own.
func (p *process) await(want string) {
	p.t.Helper()
	pattern := regexp.MustCompile(regexp.MustCompile(`\d+`).ReplaceAllLiteralString(regexp.QuoteMeta(strings.TrimSpace(want)), `\d+`))
	for p.stderr.Scan() {
		if p.t.Log(p.stderr.Text()); pattern.MatchString(p.stderr.Text()) {
			return
		}
	}
	p.t.Fatalf("the program has not printed %q (%v)", want, p.stderr.Err())
}

var must = expect.NoError
