//go:build unix

package fence_test

import (
	"bufio"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// serve runs a shell script with program as $0. The script starts a server and prints the directory
// that contains its socket. It stops the server when its standard input ends: at the end of the
// test, or when the test is killed.
func serve(t *testing.T, script, program string) (dir string) {
	t.Helper()
	cmd := exec.Command("/bin/sh", "-c", script, program)
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not interrupt the script
	if os.Getuid() == 0 {
		const nobody = 65534 // the servers refuse to run as root
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	var failure strings.Builder
	cmd.Stderr = &failure
	stdin, err := cmd.StdinPipe()
	must(t, err)
	stdout, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() {
		stdin.Close()
		if err := cmd.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", program, err, &failure)
		}
	})
	dir, err = bufio.NewReader(stdout).ReadString('\n')
	if err != nil {
		t.Fatalf("%s does not start: %v", program, err)
	}
	return strings.TrimSpace(dir)
}
