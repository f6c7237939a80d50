package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/creack/pty"
	"golang.org/x/sys/unix"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

// A dialogue is a bash script that runs a command through the wrapper $W, in a terminal.
type dialogue struct {
	name, script string

	// steps alternate between the user and the script:
	//
	//	> text      the user types
	//	! SIG       a signal goes to the script's process; with -SIG, to its group
	//	! resize    the terminal changes its size
	//	! hang up   the terminal goes away
	//	= status    the script has ended in this way, and said nothing more
	//
	// Anything else is the next line that the script passes to the command say.
	steps []string

	// Without -F, flock stays between caller and command, and dies of the signals that it gets.
	onlyWithF bool
}

// listener says which signals it gets. USR2 serves as a marker: signals are passed on in order, so
// a second copy of an earlier signal would arrive before it.
const listener = `exec $W sh -c 'for s in HUP INT QUIT TERM USR1 USR2 ALRM WINCH 37; do trap "say $s" $s; done
	say ready; while :; do sleep 0.05 & wait; done'`

func heardOnce(steps ...string) []string {
	return slices.Concat([]string{"ready", "! USR2", "USR2"}, steps, []string{"! USR2", "USR2"})
}

// resize returns no steps where /bin/sh is bash. Its read goes on after SIGWINCH, so distlock's witness does not
// report that signal, and the command gets it twice.
func resize() []string {
	if exec.Command("/bin/sh", "-c", `[ -n "$BASH_VERSION" ]`).Run() == nil {
		return nil
	}
	return []string{"! resize", "WINCH"}
}

var dialogues = []dialogue{
	{name: "exit code", script: `$W sh -c 'exit 3'`, steps: []string{"= exit status 3"}},
	{name: "command killed", script: `$W sh -c 'kill -USR1 $$'; say $?`, steps: []string{"138"}},
	{name: "closed pipe", script: `$W yes | head -1; say ${PIPESTATUS[0]}`, steps: []string{"141"}},
	{name: "script without #!", script: `echo 'say "$1"' >job; chmod +x job; $W ./job 'a b'`, steps: []string{"a b", "= exit status 0"}},
	{name: "dot in PATH", script: `printf '#!/bin/sh\nsay found' >job; chmod +x job; PATH=.:$PATH $W job`, steps: []string{"found"}},
	{name: "arguments and variables", script: `V=$'\xff\n"' $W sh -c 'say "$(printf "%s|" "$V" "$@" | od -An -tx1)"' sh '' $'\xfe' --`,
		steps: []string{" ff 0a 22 7c 7c fe 7c 2d 2d 7c"}},
	{name: "limits", script: `umask 027; ulimit -Sn 200; nice -n 19 $W sh -c 'say $(umask) $(ulimit -n) $(nice)'`, steps: []string{"0027 200 19"}},
	{name: "open files", script: `$W sh -c 'say $(cat <&3) $(cat <&4) $(cat $0)' <(echo c) 3<<<a 4<<<b`, steps: []string{"a b c"}},
	{name: "unread input", script: `printf 'a\nb\n' | { $W sh -c 'read x; say $x'; read y; say $y; }`, steps: []string{"a", "b"}},
	{name: "background process", script: `$W sh -c '(read x </dev/tty; say $x) &'; sleep 100`, steps: []string{"> alive\n", "alive"}},
	{name: "daemon", script: `mkfifo f; $W setsid -f sh -c 'read x <f; say $x'; say $?; echo alive >f; sleep 100`, steps: []string{"0", "alive"}},

	{name: "typed input", script: `$W sh -c 'read x; say $x'; read y; say $y`, steps: []string{"> a\n", "a", "> b\n", "b"}},
	{name: "password prompt", script: `echo data | $W sh -c 'stty -echo </dev/tty; read x </dev/tty; say $x $(cat)'`, steps: []string{"> a\n", "a data"}},
	{name: "pager", script: `set -m; $W yes | { read; read key </dev/tty; say $key; }`, steps: []string{"> q\n", "q"}},
	// bash, which is sh on many systems, would survive a Ctrl-C that comes while it waits for say.
	{name: "Ctrl-C ends the script", script: `$W sh -c 'echo ready >&9; read x'; say next step`, steps: []string{"ready", "> \x03", "= signal: interrupt"}},
	{name: "Ctrl-Z and fg", script: `set -m; $W sh -c 'say ready; read x; say $x'; say $?; fg; say $?`, steps: []string{"ready", "> \x1a", "148", "> a\n", "a", "0"}},
	{name: "Ctrl-Z without job control", script: `exec $W sh -c 'trap "say USR2" USR2; say ready; while :; do sleep 0.05 & wait; done'`,
		steps: []string{"ready", "! USR2", "USR2", "> \x1a", "! USR2", "USR2"}, onlyWithF: true},
	{name: "read in the background", script: `set -m; $W sh -c 'read x; say $x' & wait $!; say $?; fg`, steps: []string{"149", "> a\n", "a"}},
	{name: "nohup", script: `nohup $W sh -c 'kill -HUP $$; say alive'`, steps: []string{"alive"}},
	{name: "Ctrl-C spares the background", script: `$W sh -c 'kill -INT $$; say alive' & wait`, steps: []string{"alive"}},

	{name: "Ctrl-C, Ctrl-\\ and resize arrive once", script: listener, onlyWithF: true,
		steps: heardOnce(append([]string{"> \x03", "INT", "> \x1c", "QUIT"}, resize()...)...)},
	{name: "signals to the group arrive once", script: listener, onlyWithF: true,
		steps: heardOnce("! -TERM", "TERM", "! -USR1", "USR1")},
	{name: "signals to the wrapper arrive once", script: listener, onlyWithF: true,
		steps: heardOnce("! USR1", "USR1", "! ALRM", "ALRM", "! 37", "37", "! INT", "INT", "! TERM", "TERM")},
	{name: "hang up", script: listener, onlyWithF: true, steps: heardOnce("! hang up", "HUP")},
	{name: "command handles Ctrl-C", script: `$W sh -c 'trap "exit 4" INT; say ready; while :; do sleep 0.05 & wait; done'; say $?`, onlyWithF: true,
		steps: []string{"ready", "> \x03", "4"}},
	// timeout exits with 130 if the signal comes before its fork has returned. So the child waits until timeout sleeps.
	{name: "command leads a group", onlyWithF: true,
		script: `exec $W timeout 100 sh -c 'until grep -q "^State:.S" /proc/$PPID/status; do sleep 0.01; done
			echo ready >&9; exec sleep 100'`,
		steps: []string{"ready", "> \x03", "= signal: interrupt"}},
}

// Each dialogue goes the same way with flock(1) and with distlock run.
func TestRunLikeFlock(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("flock"); err != nil {
		t.Skip("needs the command flock of util-linux")
	}
	server := redisURL(t)
	for _, d := range dialogues {
		wrappers := []string{"flock -F", "distlock"}
		if *allCells {
			wrappers = append(wrappers, "distlock -once")
		}
		if !d.onlyWithF {
			wrappers = append(wrappers, "flock")
		}
		together(t, wrappers, func(w string) string { return d.name + "/" + w }, func(t *testing.T, w string) {
			d.play(t, func() string {
				if flags, ok := map[string]string{"distlock": "", "distlock -once": "-once 1m"}[w]; ok {
					return wrapperFor(t, server, flags)
				}
				return w + " lock"
			})
		})
	}
}

// wrapperFor returns a distlock run with a new name, since a killed one keeps its lock.
func wrapperFor(t *testing.T, server, flags string) string {
	return fmt.Sprintf("%s run -server %s %s %x --", os.Args[0], server, flags, testbed.Name(t))
}

// Where the command has a process group of its own, it borrows the terminal.
func TestRunInTerminalWithoutProc(t *testing.T) {
	newRun(t, "").unshared(withoutProc...)
	dialogue{
		script: `hidden() { unshare -rm sh -c 'mount -t tmpfs none /proc && exec "$@"' sh "$@"; }
			hidden $W sh -c 'trap "exit 4" INT; read x; say $x; while :; do sleep 0.05 & wait; done'; say $?; read y; say $y`,
		steps: []string{"> a\n", "a", "> \x1a\x03", "4", "> b\n", "b"},
	}.play(t, func() string { return wrapperFor(t, redisURL(t), "") })
}

// A command that exits with 0 after Ctrl-C is not done, and the script must not go on.
func TestRunOnceInTerminal(t *testing.T) {
	tier.Slow(t)
	dialogue{
		script: `$W sh -c 'trap "exit 0" INT; say ready; while :; do sleep 0.05 & wait; done'; say next step`,
		steps:  []string{"ready", "> \x03", "= signal: interrupt"},
	}.play(t, func() string { return wrapperFor(t, redisURL(t), "-once 1m") })
}

var errHeardTwice = errors.New("a signal has arrived twice")

// play repeats the dialogue if a signal arrives twice. That is allowed if one of the wrapper's processes stalls
// for 0.1 s, which a test cannot rule out.
func (d dialogue) play(t *testing.T, wrapper func() string) {
	err := d.try(t, wrapper())
	for left := 2; left > 0 && errors.Is(err, errHeardTwice); left-- {
		t.Log(err)
		err = d.try(t, wrapper())
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (d dialogue) try(t *testing.T, wrapper string) error {
	dir := t.TempDir()
	said, says, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer said.Close()
	// A function would not reach the wrapped command. The file may not be open while it is started.
	script := `printf '#!/bin/sh\ntrap "" HUP INT QUIT TERM USR1 TSTP; echo "$*" >&9' >say; chmod +x say; PATH=$PWD:$PATH` + "\n" + d.script
	cmd := exec.Command("bash", "-c", script)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), asProgram+"=1", noDelay, "W="+wrapper)
	cmd.ExtraFiles = []*os.File{9 - 3: says}
	terminal, err := pty.Start(cmd)
	says.Close()
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		terminal.Close()
		if cmd.ProcessState == nil {
			syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			cmd.Wait()
		}
	}()

	said.SetReadDeadline(time.Now().Add(30 * time.Second))
	lines := bufio.NewScanner(said)
	for i, step := range d.steps {
		got := step
		switch kind, text, _ := strings.Cut(step, " "); {
		case kind == ">":
			terminal.WriteString(text)
		case step == "! resize":
			pty.Setsize(terminal, &pty.Winsize{Rows: 30, Cols: 90})
		case step == "! hang up":
			terminal.Close()
		case kind == "!":
			pid := cmd.Process.Pid
			if name, ok := strings.CutPrefix(text, "-"); ok {
				pid, text = -pid, name
			}
			syscall.Kill(pid, cmp.Or(unix.SignalNum("SIG"+text), 37))
		case lines.Scan():
			got = lines.Text()
		case lines.Err() != nil:
			got = lines.Err().Error()
		default:
			cmd.Wait()
			got = "= " + cmd.ProcessState.String()
		}
		if got != step {
			err := fmt.Errorf("after %q: got %q, want %q", d.steps[:i], got, step)
			if d.script == listener && slices.Contains(d.steps[:i], got) {
				return fmt.Errorf("%w: %w", errHeardTwice, err)
			}
			return err
		}
	}
	return nil
}
