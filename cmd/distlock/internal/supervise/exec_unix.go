//go:build unix

package supervise

import (
	"cmp"
	"errors"
	"os"
	"strings"
	"syscall"
)

// startCommand starts the job's command as a shell would, and returns its process ID. The caller
// must reap it.
func startCommand(job Job, attr *syscall.SysProcAttr) (pid int, err error) {
	path, err := lookPath(job.Args[0])
	if err != nil {
		return 0, err
	}
	proc := &syscall.ProcAttr{Env: job.Env, Files: []uintptr{0, 1, 2}, Sys: attr}
	pid, err = syscall.ForkExec(path, job.Args, proc)
	if errors.Is(err, syscall.ENOEXEC) && isText(path) { // a script without #!
		return syscall.ForkExec("/bin/sh", append([]string{"/bin/sh", "--", path}, job.Args[1:]...), proc)
	}
	return pid, err
}

// lookPath finds a command as execvp does. Unlike exec.LookPath, it accepts relative directories in
// PATH, and has a default for PATH.
func lookPath(name string) (string, error) {
	if strings.Contains(name, "/") {
		return name, nil
	}
	const executable = 1 // X_OK
	for dir := range strings.SplitSeq(cmp.Or(os.Getenv("PATH"), "/usr/bin:/bin"), ":") {
		path := cmp.Or(dir, ".") + "/" + name
		if info, err := os.Stat(path); err == nil && !info.IsDir() && syscall.Access(path, executable) == nil {
			return path, nil
		}
	}
	return "", syscall.ENOENT
}

// isText reports whether the first line of a file has no zero byte. A program for another processor
// has one.
func isText(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	var start [80]byte
	n, _ := f.Read(start[:]) // an empty file is a script too
	line, _, _ := strings.Cut(string(start[:n]), "\n")
	return !strings.Contains(line, "\x00")
}
