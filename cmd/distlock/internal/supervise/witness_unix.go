//go:build unix

package supervise

import (
	"fmt"
	"strconv"
	"syscall"
)

// witnessScript prints its process ID when it is ready, and then the number of each signal that it
// gets. It runs until its input ends. A signal also ends the read, but sets s.
//
// A shell starts several times faster than the program's own executable. And nobody signals it by
// accident: not "kill $(pidof distlock)", and thanks to the subshell not "pkill -P" either.
const witnessScript = `trap : "$@"; (for n; do trap "s=1; echo $n" $n; done; cd -P /proc/self; echo ${PWD##*/}; ` +
	`while read x || [ "$s" ]; do s=; done); :`

// A witness is a process in the program's process group that reports the signals it gets. A nil or
// dead witness reports nothing, so that every signal is passed on.
type witness struct {
	shell, subshell int
	link            link
}

// startWitness returns nil if there is no shell.
func startWitness() *witness {
	args := []string{"sh", "-c", witnessScript, "run-witness"}
	for _, s := range append(Terminating(), others()...) {
		args = append(args, strconv.Itoa(int(s.(syscall.Signal))))
	}
	shell, l, err := startHelper(func(fd int) (int, error) {
		const closed = ^uintptr(0)
		return syscall.ForkExec("/bin/sh", args, &syscall.ProcAttr{Files: []uintptr{uintptr(fd), uintptr(fd), closed}})
	})
	if err != nil {
		return nil
	}
	return &witness{shell: shell, link: l}
}

// await waits until w reports signals.
func (w *witness) await() {
	if w != nil {
		_, _ = fmt.Fscanln(w.link.lines, &w.subshell)
	}
}

// echoes returns the signals that w gets.
func (w *witness) echoes() <-chan syscall.Signal {
	if w == nil {
		return nil
	}
	resume(w.subshell)
	echoes := make(chan syscall.Signal, signalBuffer)
	go func() {
		for {
			var s syscall.Signal
			if _, err := fmt.Fscanln(w.link.lines, &s); err != nil {
				return
			}
			echoes <- s
		}
	}()
	return echoes
}

func (w *witness) close() {
	if w != nil {
		resume(w.subshell)
		endHelper(w.shell, w.link)
	}
}
