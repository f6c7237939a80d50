package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// processes runs servers as local processes.
type processes struct {
	slot *slot
	log  io.Writer
	java func() (string, error) // calls findJava once
}

func newProcesses(s *slot, log io.Writer) *processes {
	return &processes{slot: s, log: log, java: sync.OnceValues(findJava)}
}

func (p *processes) connect(context.Context, *group) error { return nil }

func (p *processes) describe() string { return "local processes" }

func (p *processes) close() error { return nil }

func (p *processes) launch(ctx context.Context, s *spec) (instance, error) {
	if s.kind == kindPostgres || s.kind == kindPgBouncer {
		return p.launchPostgres(ctx, s)
	}
	pr := &process{
		spec: s,
		dir:  filepath.Join(p.slot.dir, s.name),
		pids: filepath.Join(p.slot.dir, "pids"),
	}
	if s.ownClock {
		for name, value := range s.clockEnv(p.slot.clockDir()) {
			pr.env = append(pr.env, name+"="+value)
		}
	}
	var err error
	if pr.program, err = p.program(ctx, s); err != nil {
		return nil, err
	}
	if err := pr.chooseDisk(); err != nil {
		return nil, err
	}
	if err := pr.writeFiles(); err != nil {
		return nil, err
	}
	return pr, pr.start(ctx)
}

// program returns the command line that runs a server, without the arguments of spec.args.
func (p *processes) program(ctx context.Context, s *spec) ([]string, error) {
	if s.program != "" {
		if _, err := exec.LookPath(s.program); err != nil {
			return nil, &MissingError{What: string(s.kind), Why: "cannot run the program", Err: err, Help: "check its path"}
		}
		return []string{s.program}, nil
	}
	switch s.kind {
	case kindRedis:
		path, err := exec.LookPath("redis-server")
		if err != nil {
			return nil, missingServer("Redis", "redis-server is not in PATH")
		}
		return []string{path}, nil
	case kindZooKeeper:
		java, err := p.java()
		if err != nil {
			return nil, err
		}
		cp, err := zooKeeperClassPath(s.classPath)
		if err != nil {
			return nil, err
		}
		argv := append([]string{java}, strings.Fields(s.jvm)...)
		return append(argv,
			"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-Dlogback.configurationFile="+logbackFile,
			"-cp", cp, zooKeeperMain), nil
	case kindEtcd:
		path, err := EtcdBinary(ctx, p.log)
		if err != nil {
			return nil, err
		}
		return []string{path}, nil
	case kindHAProxy:
		return findProxy("HAProxy", "haproxy")
	case kindTwemproxy:
		return findProxy("twemproxy", "nutcracker")
	}
	return nil, fmt.Errorf("testbed: unknown kind of server %q", s.kind)
}

// missingServer names the packages of all servers, so that one command is enough.
func missingServer(what, why string) error {
	return &MissingError{What: what, Why: why, Help: installAdvice("redis-server libzookeeper-java default-jre-headless", "redis zookeeper")}
}

// installAdvice is aptGet, but names Homebrew's packages on macOS.
func installAdvice(apt, brew string) string {
	if runtime.GOOS == "darwin" {
		return "run `brew install " + brew + "`"
	}
	return aptGet(apt)
}

// aptGet returns advice that also works for an installed command, which has no Makefile.
func aptGet(packages string) string {
	return "on Debian and Ubuntu, run `sudo apt-get install " + packages + "`"
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// process is a server that runs as a local process.
type process struct {
	spec    *spec
	dir     string
	link    string // leads from the slot to dir, if that is outside
	pids    string
	program []string
	env     []string // added to the environment

	cmd  *exec.Cmd
	done chan struct{} // closed when cmd has ended
}

func (p *process) writeFiles() error {
	if err := os.MkdirAll(filepath.Join(p.dir, "data"), 0o700); err != nil {
		return err
	}
	if p.spec.files == nil {
		return nil
	}
	for name, text := range p.spec.files(p.dir) {
		path := filepath.Join(p.dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (p *process) logFile() string { return filepath.Join(p.dir, "log") }

func (p *process) start(context.Context) error {
	log, err := os.OpenFile(p.logFile(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	// The shell first writes its process ID to a file for the janitor. Then exec replaces
	// the shell with the server, which keeps this ID. So the janitor knows every running
	// server.
	argv := append([]string{"-c", `: > "$0/$$" && exec "$@"`, p.pids}, p.program...)
	cmd := exec.Command("/bin/sh", append(argv, p.spec.args(p.dir)...)...)
	cmd.Dir = p.dir
	cmd.Env = append(cmd.Environ(), p.env...)
	cmd.Stdout, cmd.Stderr = log, log
	detach(cmd)
	if err := cmd.Start(); err != nil {
		return err
	}
	done := make(chan struct{})
	p.cmd, p.done = cmd, done
	go func() {
		_ = cmd.Wait() // exited and logs tell what callers need
		_ = os.Remove(filepath.Join(p.pids, strconv.Itoa(cmd.Process.Pid)))
		close(done)
	}()
	return nil
}

func (p *process) exited(context.Context) bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) pause(context.Context) error  { return pauseProcess(p.cmd.Process) }
func (p *process) resume(context.Context) error { return resumeProcess(p.cmd.Process) }

func (p *process) kill(context.Context) error {
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-p.done
	return nil
}

func (p *process) stop(ctx context.Context) error { return p.stopWith(ctx, syscall.SIGTERM) }

func (p *process) stopWith(ctx context.Context, signal os.Signal) error {
	if err := p.cmd.Process.Signal(signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	select {
	case <-p.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *process) wipe(context.Context) error {
	if err := os.RemoveAll(filepath.Join(p.dir, "data")); err != nil {
		return err
	}
	return p.writeFiles()
}

func (p *process) remove(ctx context.Context) error {
	err := p.kill(ctx)
	return errors.Join(err, p.removeDir())
}

func (p *process) removeDir() error { return errors.Join(os.RemoveAll(p.dir), os.RemoveAll(p.link)) }

func (p *process) logs(context.Context) string {
	text, err := os.ReadFile(p.logFile())
	if err != nil {
		return err.Error()
	}
	return tail(string(text))
}

// tail returns the last lines of a server's output.
func tail(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-20):], "\n")
}
