//go:build unix

package supervise

import (
	"errors"
	"os"
	"strconv"
	"syscall"
)

// supervisorName is the name under which the program's executable is the supervisor. It does not
// contain the program's name, so that "pkill -9 distlock" spares the supervisor.
const supervisorName = "run-supervisor"

// The supervisor begins in init and not in main, since initializing the rest of a large program takes
// three times as long. Also, init runs on the main thread, which lives as long as the process.
//
// Go initializes a package after its imports, and otherwise in the order of the import paths. So on
// Linux this package avoids os/exec, x/sys and encodings: they would put it behind dozens of others.
func init() {
	if len(os.Args) != 2 || os.Args[0] != supervisorName {
		return
	}
	if fd, err := strconv.Atoi(os.Args[1]); err == nil {
		supervise(newLink(fd))
		os.Exit(0)
	}
}

// startSupervisor starts the supervisor, which then waits for its job.
func startSupervisor() (int, link, error) {
	self, err := executable()
	if err != nil {
		return 0, link{}, err
	}
	env := append([]string{"GOMAXPROCS=1"}, os.Environ()...) // starts fewer threads; the command gets Job.Env

	// The supervisor inherits its end under whatever number it has. A fixed number could replace a
	// file that the caller has opened for the command.
	return startHelper(func(fd int) (int, error) {
		return syscall.ForkExec(self, []string{supervisorName, strconv.Itoa(fd)}, &syscall.ProcAttr{Env: env, Files: []uintptr{0, 1, 2}})
	})
}

// startHelper calls start with one end of a new connection. It returns the process ID that start
// returns, and the other end.
func startHelper(start func(fd int) (int, error)) (int, link, error) {
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return 0, link{}, os.NewSyscallError("socketpair", err)
	}
	defer syscall.Close(fds[1])
	l := newLink(fds[0])
	pid, err := start(fds[1])
	if err != nil {
		l.Close()
	}
	return pid, l, err
}

// endHelper closes the connection to a helper, and waits until that has ended it.
func endHelper(pid int, l link) {
	l.Close()
	resume(pid)
	for err := error(syscall.EINTR); errors.Is(err, syscall.EINTR); {
		_, err = syscall.Wait4(pid, nil, 0, nil)
	}
}

// resume continues a helper, in case somebody has stopped the whole group and continued only the
// program.
func resume(pid int) {
	if pid > 0 {
		_ = syscall.Kill(pid, syscall.SIGCONT)
	}
}
