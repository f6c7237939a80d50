//go:build unix

package supervise

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
)

// A link is one end of the connection between the program and a helper process. The program sends
// the supervisor a Job and then orders, and gets reports. Each message is a line of text.
//
// A write fails only if the other process has ended, which the next read shows.
type link struct {
	*os.File
	lines *bufio.Reader
}

func newLink(fd int) link {
	syscall.CloseOnExec(fd)
	_ = syscall.SetNonblock(fd, true) // lets Close interrupt a Read; fails only for a wrong fd
	f := os.NewFile(uintptr(fd), "link")
	return link{f, bufio.NewReader(f)}
}

// receive returns the messages that read finds. The channel is closed when the connection ends.
func receive[M order | report](l link, read func(io.Reader) (M, error)) <-chan M {
	messages := make(chan M, 4) // room for all reports, so that the program need not read them
	go func() {
		defer close(messages)
		for m, err := read(l.lines); err == nil; m, err = read(l.lines) {
			messages <- m
		}
	}()
	return messages
}

// The job is not in the supervisor's arguments, where pkill -f would find it.
const jobFormat = "%q %q %d %d %d %t %t\n"

func (j Job) write(w io.Writer) {
	fmt.Fprintf(w, jobFormat, strings.Join(j.Args, "\x00"), strings.Join(j.Env, "\x00"), j.MaxTime, j.Grace, j.Overrun, j.Strict, j.LeaveBackground)
}

func readJob(r io.Reader) (j Job, err error) {
	var args, env string
	_, err = fmt.Fscanf(r, jobFormat, &args, &env, &j.MaxTime, &j.Grace, &j.Overrun, &j.Strict, &j.LeaveBackground)
	j.Args = strings.Split(args, "\x00")
	j.Env = strings.FieldsFunc(env, func(r rune) bool { return r == 0 })
	return j, err
}

// An order has the present deadline, and a notice unless its Signal is 0.
type order struct {
	Deadline instant
	Settled  bool // the answer to exited: the program has passed on any signal that caused the exit
	notice
}

const orderFormat = "%d %t %d %d %d\n"

func (o order) write(w io.Writer) {
	fmt.Fprintf(w, orderFormat, o.Deadline, o.Settled, o.Signal, o.At, o.By)
}

func readOrder(r io.Reader) (o order, err error) {
	_, err = fmt.Fscanf(r, orderFormat, &o.Deadline, &o.Settled, &o.Signal, &o.At, &o.By)
	return o, err
}

// A report tells of an event. The supervisor reports each at most once.
type report struct {
	Event event
	Pid   int
	Errno syscall.Errno
	Result
}

type event string

const (
	failed  event = "failed"  // to start the command, with Errno
	started event = "started" // the command, as Pid
	exited  event = "exited"  // the command has, and the rest depends on whether a signal caused that
	lingers event = "lingers" // the job, since the command has left steps behind
	stuck   event = "stuck"   // SIGKILL has not ended Pid
	ended   event = "ended"   // with Result
)

const reportFormat = "%s %d %d %d %d %t %t %t\n"

func (r report) write(w io.Writer) {
	fmt.Fprintf(w, reportFormat, r.Event, r.Pid, r.Errno, r.Code, r.Signal, r.Interrupted, r.TimedOut, r.Expired)
}

func readReport(from io.Reader) (r report, err error) {
	_, err = fmt.Fscanf(from, reportFormat, &r.Event, &r.Pid, &r.Errno, &r.Code, &r.Signal, &r.Interrupted, &r.TimedOut, &r.Expired)
	return r, err
}
