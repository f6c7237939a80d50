package main

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

var allCells = flag.Bool("all-cells", false, "give each kind of child a job of its own, use all backends, and repeat the dialogues with -once")

// children are the kinds of child, as lines of a script. $1 is the file to write to.
var children = map[string]string{
	"plain":           `sh work $1`,
	"background":      `sh work $1 & wait`,
	"timeout":         `timeout 100 sh work $1`,
	"job control":     `bash -c 'set -m; sh work $0 & wait' $1`,
	"session":         `setsid -w sh work $1`,
	"daemon":          `(setsid sh work $1 &); sleep 100`,
	"ignores signals": `trap '' HUP INT QUIT ABRT TERM; setsid -w sh work $1`,
	"stopped":         `setsid -w sh -c '(sleep 100; kill -CONT $$) & exec >$0; echo; kill -STOP $$' $1`,
	"changes its pid": `setsid sh -c 'exec >$0; hop() { sleep 0.5; echo && hop & }; hop' $1; sleep 100`,
	"starts at TERM":  `exec >$1; trap 'setsid sh work $1 & exit' TERM; sh work $1 & wait`,
}

// A scene is a job that is about to end.
type scene struct {
	*running
	proxies []*faultproxy.Proxy
	command int
}

// starting lets the jobs start one by one. Together they have hundreds of processes, which would starve
// the holders of this test and of other packages.
var starting sync.Mutex

// startInTurn returns when each child has written to its output.
func (s *scene) startInTurn(outputs []output) {
	starting.Lock()
	defer starting.Unlock()
	s.start()
	s.command = s.readyPid()
	for _, o := range outputs {
		eventually(s.t, "each child writes", func() bool { n, _ := o.read(); return n > 0 })
	}
}

func (s *scene) signal(pid int, sig syscall.Signal) {
	eventually(s.t, "the supervisor has left the group", func() bool {
		group, _ := syscall.Getpgid(s.supervisor())
		return group != s.Process.Pid
	})
	if err := syscall.Kill(pid, sig); err != nil {
		s.t.Errorf("%v to %d: %v", sig, pid, err)
	}
}

func (s *scene) supervisor() int { return parentOf(s.t, s.command) }

func (s *scene) cut() {
	for _, p := range s.proxies {
		p.Cut()
	}
}

func toProgram(sig syscall.Signal) func(*scene) {
	return func(s *scene) { s.signal(s.Process.Pid, sig) }
}

func toGroup(sig syscall.Signal) func(*scene) {
	return func(s *scene) { s.signal(-s.Process.Pid, sig) }
}

// endings are the ways to end. An exit code of -1 means that a signal has ended distlock.
var endings = map[string]struct {
	flags string
	end   func(*scene)
	code  int
	says  string
}{
	"cut network":             {"", (*scene).cut, exitLost, "stopped the command"},
	"cut network, long grace": {"-grace 1h", (*scene).cut, exitLost, "stopped the command"},
	"max-time":                {"-max-time 6s", func(*scene) {}, exitMaxTime, "after -max-time 6s"},
	"TERM":                    {"", toProgram(syscall.SIGTERM), 128 + 15, anything},
	"HUP":                     {"", toProgram(syscall.SIGHUP), 128 + 1, anything},
	"ABRT":                    {"", toProgram(syscall.SIGABRT), 128 + 6, anything},
	"INT to the group":        {"", toGroup(syscall.SIGINT), -1, anything},
	"KILL":                    {"", toProgram(syscall.SIGKILL), -1, anything},
	"KILL to the group":       {"", toGroup(syscall.SIGKILL), -1, anything},
	"crash":                   {"", toProgram(syscall.SIGSEGV), 2, "SIGSEGV"},
	"STOP":                    {"", toProgram(syscall.SIGSTOP), exitLost, "stopped the command"},
	"STOP to the group":       {"", toGroup(syscall.SIGSTOP), exitLost, "stopped the command"},
	"command killed":          {"", func(s *scene) { s.signal(s.command, syscall.SIGKILL) }, 128 + 9, anything},
	"supervisor killed":       {"", func(s *scene) { s.signal(s.supervisor(), syscall.SIGKILL) }, 128 + 9, "supervisor process has died"},
	"STOP to both": {"", func(s *scene) {
		s.signal(s.supervisor(), syscall.SIGSTOP)
		s.signal(s.Process.Pid, syscall.SIGSTOP)
	}, exitLost, "stopped the command"},
	"TERM, long grace, then STOP": {"-grace 1h", func(s *scene) {
		s.signal(s.Process.Pid, syscall.SIGTERM)
		eventually(s.t, "the command has ended", func() bool { return syscall.Kill(s.command, 0) != nil })
		syscall.Kill(s.Process.Pid, syscall.SIGSTOP) // fails if all children have obeyed
	}, anyCode, anything},
}

// Whatever a command starts, and however the job ends: when the next holder begins, no process is
// left that could write.
func TestRunWorkEndsFirst(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	backends := map[string]func() []*testbed.Server{"redis": func() []*testbed.Server { return []*testbed.Server{testbed.Redis(t)} }}
	jobs := [][]string{slices.Sorted(maps.Keys(children))}
	if *allCells {
		backends["redlock"] = func() []*testbed.Server { return testbed.RedisNodes(t, 3) }
		backends["zookeeper"] = func() []*testbed.Server { return testbed.ZooKeeper(t, 1).Servers() }
		backends["etcd"] = func() []*testbed.Server { return testbed.Etcd(t, 1).Servers() }
		jobs = slices.Collect(slices.Chunk(jobs[0], 1))
	}
	for scheme, start := range backends {
		servers := start()
		for _, kinds := range jobs {
			together(t, slices.Collect(maps.Keys(endings)), func(ending string) string { return scheme + "/" + ending },
				func(t *testing.T, ending string) { testWorkEndsFirst(t, scheme, servers, kinds, ending) })
		}
	}
}

func testWorkEndsFirst(t *testing.T, scheme string, servers []*testbed.Server, kinds []string, way string) {
	s, ending, name := &scene{}, endings[way], testbed.Name(t)
	var direct, proxied []string
	for _, server := range servers {
		p := server.Proxy(t)
		s.proxies, direct, proxied = append(s.proxies, p), append(direct, server.Addr()), append(proxied, p.Addr())
	}

	dir := openDir(t)
	writeFile(t, dir, "work", `exec >$1; while echo; do sleep 1; done`)
	script := "ulimit -c 0; exec 2>/dev/null\n"
	var outputs []output
	for i, kind := range kinds {
		writeFile(t, dir, fmt.Sprint("child", i), children[kind]+"; true")
		outputs = append(outputs, newOutput(t, filepath.Join(dir, fmt.Sprint("out", i))))
		script += fmt.Sprintf("sh child%d out%d &\n", i, i)
	}
	// Without -wait, one slow reply would end the run.
	s.running = newRun(t, scheme+"://"+strings.Join(proxied, ","),
		slices.Concat(strings.Fields("-ttl 9s -wait 1m "+ending.flags), []string{name, "--", "sh", "-c", "echo $$; " + script + "wait"})...)
	s.Dir = dir
	if way == "crash" { // Go's runtime can fault again while it prints the stack of a goroutine that is still running
		s.Env = append(s.Env, "GOTRACEBACK=none")
	}
	withoutRoot(s.Cmd)
	s.startInTurn(outputs)

	next := dial(t, scheme+"://"+strings.Join(direct, ","))
	ending.end(s)
	if _, err := next.Lock(t.Context(), name, distlock.WithWait(time.Minute)); err != nil {
		t.Fatal(err)
	}
	var open []bool
	for _, o := range outputs {
		_, stillOpen := o.read()
		open = append(open, stillOpen)
	}
	for i, kind := range kinds {
		t.Run(kind, func(t *testing.T) {
			if open[i] {
				t.Error("two holders at once: the child can still write")
			}
		})
	}
	for _, p := range s.proxies {
		p.Heal()
	}
	s.Process.Signal(syscall.SIGCONT)
	if !t.Failed() {
		s.exits(ending.code, ending.says)
	}
}

// An output is a named pipe. Unlike a file, it shows whether a writer is left. Closing it ends those.
type output int

func newOutput(t *testing.T, path string) output {
	if err := syscall.Mkfifo(path, 0); err != nil {
		t.Fatal(err)
	}
	os.Chmod(path, 0o666)
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Close(fd) })
	return output(fd)
}

// read returns how many bytes were written since the last call, and whether a writer is left.
func (o output) read() (written int, open bool) {
	for buf := make([]byte, 4096); ; {
		n, err := syscall.Read(int(o), buf)
		if n <= 0 {
			return written, err != nil
		}
		written += n
	}
}

// openDir returns a directory that every user may read.
func openDir(t *testing.T) string {
	dir := t.TempDir()
	os.Chmod(filepath.Dir(dir), 0o755)
	os.Chmod(dir, 0o755)
	return dir
}

const nobody = 65534

// withoutRoot makes cmd, which starts the test binary, run as another user than root.
func withoutRoot(cmd *exec.Cmd) {
	if os.Getuid() == 0 {
		cmd.Path = "/proc/self/exe" // its directory is private
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
}

func parentOf(t *testing.T, pid int) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "\nPPid:\t")
	line, _, _ := strings.Cut(rest, "\n")
	parent, _ := strconv.Atoi(line)
	if parent <= 1 {
		t.Fatalf("process %d has the parent %q (%v)", pid, line, err)
	}
	return parent
}

// A process that forks and exits without a pause is gone whenever a search of /proc has found it.
func TestRunCatchesFastForks(t *testing.T) {
	dir := t.TempDir()
	out := newOutput(t, filepath.Join(dir, "out"))
	r := newRun(t, redisURL(t), "-grace", "0", testbed.Name(t), "--", "sh", "-c",
		`trap '' TERM; setsid sh hop >out; read x; kill -9 $$`)
	r.Dir = dir
	writeFile(t, dir, "hop", `hop() { [ $((n+=1)) = 500 ] && exec sh hop; echo && hop & }; hop`) // exec ends the recursion
	r.start()
	eventually(t, "the child writes", func() bool { n, _ := out.read(); return n > 0 })
	r.stdin.Close()
	r.exits(128+9, "")
	if _, open := out.read(); open {
		t.Error("the child can still write")
	}
}

// "pkill -9 distlock" and "pkill -9 -f backup" must spare the supervisor.
func TestRunSupervisorHasAnotherName(t *testing.T) {
	r := startRun(t, redisURL(t), "backup/"+testbed.Name(t), "--", "sh", "-c", "cat /proc/$PPID/comm /proc/$PPID/cmdline", "backup")
	if out := r.exits(0, ""); !strings.HasPrefix(out, "run-supervisor\n") || strings.Contains(out, "distlock") || strings.Contains(out, "backup") {
		t.Errorf("name and arguments %q", out)
	}
}

// A shell that replaces itself with distlock leaves its children to it, such as the tee of >(tee log).
func TestRunSparesInheritedChildren(t *testing.T) {
	r := newRun(t, redisURL(t), testbed.Name(t), "--", "sh", "-c", `sleep 100 & kill -9 $PPID; wait`)
	r.Args = append([]string{"bash", "-c", `exec 3> >(cat; echo spared); exec "$@"`, "bash"}, r.Args...)
	r.Path, _ = exec.LookPath("bash")
	r.start()
	if out := r.exits(128+9, "supervisor process has died"); out != "spared\n" {
		t.Errorf("output %q", out)
	}
}

// A step that runs under sudo cannot be killed. Then the lock must not be released.
func TestRunKeepsLockForUnkillableProcess(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("setpriv"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root, and the command setpriv of util-linux")
	}
	server, name := redisURL(t), testbed.Name(t)
	r := newRun(t, server, "-grace", "0", name, "--", "sh", "-c", `setpriv --reuid 1 sh -c 'echo $$; read x'; true`)
	r.Stderr = r.Stdout
	withoutRoot(r.Cmd)
	r.SysProcAttr.AmbientCaps = []uintptr{unix.CAP_SETUID}
	r.start()
	pid := r.ready()
	r.Process.Signal(syscall.SIGTERM)
	if line := r.ready(); !strings.Contains(line, "waiting for process "+pid) {
		t.Errorf("distlock says %q", line)
	}
	if info, err := dial(t, server).Inspect(t.Context(), name); err != nil || !info.Held {
		t.Errorf("the lock is free while the process runs (%v)", err)
	}
	r.stdin.Close()
	r.exits(128+15, "")
}

// unshared makes r start through unshare(1) with these arguments.
func (r *running) unshared(args ...string) {
	if err := exec.Command("unshare", append(slices.Clone(args), "/bin/true")...).Run(); err != nil {
		r.t.Skip("needs the command unshare of util-linux, and the right to use it")
	}
	r.Args = slices.Concat([]string{"unshare"}, args, r.Args)
	r.Path, _ = exec.LookPath("unshare")
}

// In a container, distlock is often the first process. It must not wait for dead processes that
// nobody reaps, here for an hour. With the /proc of another namespace, it cannot track descendants.
func TestRunAsFirstProcess(t *testing.T) {
	for _, args := range []string{"-rpf --kill-child --mount-proc", "-rpf --kill-child"} {
		r := newRun(t, redisURL(t), "-grace", "1h", testbed.Name(t), "--", "sh", "-c",
			`sh -c "trap 'sleep 0.2; echo cleaned >&2; exit' TERM; echo ready; while :; do sleep 0.01; done" | { read line; kill -TERM 1; }`)
		r.unshared(strings.Fields(args)...)
		r.start().exits(128+15, "cleaned")
	}
}

// With hidepid, /proc hides even a user's own processes if they run a file that the user may not read.
func TestRunEndsHiddenProcesses(t *testing.T) {
	sleep, err := os.ReadFile("/bin/sleep")
	if err != nil || os.Getuid() != 0 {
		t.Skip("needs root")
	}
	hidden := writeFile(t, openDir(t), "sleep", string(sleep))
	os.Chmod(hidden, 0o711)
	r := newRun(t, redisURL(t), "-max-time", "0.5", "-grace", "0", testbed.Name(t), "--", "sh", "-c", "setsid $0 1000 & exec $0 1000", hidden)
	r.unshared("-m", "sh", "-c", `mount -t proc -o hidepid=2 proc /proc && exec 3<"$1" && shift &&
		exec setpriv --reuid 65534 --regid 65534 --clear-groups /proc/self/fd/3 "$@"`, "sh")
	r.start().exits(exitMaxTime, "-max-time")
}

// withoutProc is a prefix for a command that hides /proc. distlock then does what it does on macOS.
var withoutProc = []string{"-rm", "sh", "-c", `mount -t tmpfs none /proc && exec "$@"`, "sh"}

func TestRunEndsGroupWithoutProc(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := redisURL(t)
	together(t, []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGSTOP}, unix.SignalName, func(t *testing.T, sig syscall.Signal) {
		name, path := testbed.Name(t), filepath.Join(t.TempDir(), "out")
		out := newOutput(t, path)
		r := newRun(t, server, "-ttl", "6s", name, "--", "sh", "-c", `(trap '' TERM; exec >$0; while echo; do sleep 0.2; done) & wait`, path)
		r.unshared(withoutProc...)
		r.start()
		eventually(t, "the child writes", func() bool { n, _ := out.read(); return n > 0 })
		r.Process.Signal(sig)
		if _, err := dial(t, server).Lock(t.Context(), name, distlock.WithWait(time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, open := out.read(); open {
			t.Error("two holders at once: the child can still write")
		}
	})
}
