// Package supervise runs a command so that its processes end before a lease does, and so that its
// caller notices as little as possible.
//
// On Linux, a job has these processes:
//
//	program
//	├── shell
//	│   └── witness
//	└── supervisor (in a session of its own)
//	    └── command
//	        └── ...
//
// The program holds the lease and calls [Runner.Run]. It sends each new deadline to the supervisor,
// and each signal that it gets.
//
// The supervisor starts the command, and decides when the job ends. It is a child subreaper, so the
// command's descendants stay below it whatever they do. It ends them when the deadline passes or the
// program dies. It leaves the caller's process group, so that it survives a signal to the whole job.
//
// The command stays in that group, so terminals, pipelines and job control work as they do without
// the program. A signal to the group thus reaches the command directly, and passing it on would
// deliver it twice. But a process cannot tell whether a signal was sent to it or to its group. The
// witness tells them apart: it gets only those that the command gets too.
//
// The supervisor is the program's own executable, started under another name. Importing this package
// is enough to make that work.
//
// Other Unix systems have no subreaper. There the command gets a process group of its own, and the
// supervisor ends that group. On Windows, the program itself ends the command alone.
package supervise

import (
	"errors"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// The supervisor exists because the program cannot act when it is killed or stopped. A cgroup would need
// root or delegation. A PID namespace or ptrace would work even if both processes die, but would break
// setuid programs and debuggers.
//
// In a process group of its own, the command would have to take the terminal from the rest of a pipeline,
// and the calling script would miss Ctrl-C. The witness is the price of avoiding that: many programs take
// a second Ctrl-C as an order to skip their cleanup.

// A Job is a command and the rules for ending it. The command gets the program's open files.
type Job struct {
	Args []string // as for execvp
	Env  []string // in the form of os.Environ, without duplicates

	// MaxTime limits how long the job runs. 0 means no limit.
	MaxTime time.Duration

	// Grace is the time between SIGTERM and SIGKILL.
	Grace time.Duration

	// Overrun is how long processes may outlive the lease. It cuts Grace short.
	Overrun time.Duration

	// Strict makes sure that Result.Interrupted is set even if the command reacts to a signal faster
	// than the program does. It delays the result by a tenth of a second.
	Strict bool

	// LeaveBackground ends the job when the command exits. Otherwise it lasts until the command's steps have
	// ended too. Those are all its descendants but daemons, which have begun a session of their own.
	LeaveBackground bool

	// OnLinger, if set, is called when the command has exited and the job goes on for its steps.
	OnLinger func()
}

// A Lease is the right to run a job. *distlock.Lock implements it.
type Lease interface {
	// ValidUntil returns the end of the lease, unless it is renewed. After a loss, that is in the past.
	ValidUntil() time.Time
	Lost() <-chan struct{}
}

// A Result says how a job has ended. If Signal or any of the flags is set, no process of the job is
// left. Otherwise the command may have left daemons or, with LeaveBackground, any processes.
type Result struct {
	Code   int            // the command's exit code, if Signal is 0
	Signal syscall.Signal // that ended the command, or its steps after it had succeeded

	Interrupted bool // the program got one of the Terminating signals
	TimedOut    bool // MaxTime was over
	Expired     bool // the lease was over
}

// ErrAbandoned means that the job was killed because the supervisor had died.
var ErrAbandoned = errors.New("killed the command, since its supervisor process has died")

// spread is how far apart the processes of a job may notice a signal that was sent to all of them.
// Some senders, such as systemd, signal one process after the other.
const spread = 100 * time.Millisecond

// Terminating returns the signals that ask a job to end.
func Terminating() []os.Signal {
	return notIgnored(syscall.SIGHUP, syscall.SIGINT, syscall.SIGQUIT, syscall.SIGABRT, syscall.SIGTERM)
}

// notIgnored returns signals without those that the program was started to ignore: SIGHUP under
// nohup, and SIGINT in the background of a script. The command inherits that, unless a handler is set.
func notIgnored(signals ...os.Signal) []os.Signal { return slices.DeleteFunc(signals, signal.Ignored) }
