//go:build deployments && linux

package incidents

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
)

// A process is a replica or a Prometheus. It ends with its test.
type process struct {
	*exec.Cmd
	t       *testing.T
	logFile string
	addr    string // of its HTTP server
}

// start returns when the process has logged its address behind the text that matches before.
func start(t *testing.T, cmd *exec.Cmd, before string) *process {
	p := &process{Cmd: cmd, t: t, logFile: filepath.Join(t.TempDir(), "log")}
	log, err := os.Create(p.logFile)
	must(t, err)
	defer log.Close()
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	must(t, cmd.Start())
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if text := p.log(); t.Failed() {
			t.Logf("the log of %s ends with:\n%s", filepath.Base(cmd.Path), text[max(0, len(text)-2000):])
		}
	})
	p.addr = p.awaitLog(before + `(127\.0\.0\.1:\d+)\s`)[1]
	return p
}

func (p *process) log() string {
	text, err := os.ReadFile(p.logFile)
	must(p.t, err)
	return string(text)
}

func (p *process) awaitLog(pattern string) (match []string) {
	p.t.Helper()
	re := regexp.MustCompile(pattern)
	eventually(p.t, "the log has "+pattern, func() bool {
		match = re.FindStringSubmatch(p.log())
		return match != nil
	})
	return match
}

// terminate expects the exit code 0.
func (p *process) terminate() {
	p.t.Helper()
	must(p.t, p.Process.Signal(syscall.SIGTERM))
	must(p.t, p.Wait())
}
