package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"
)

const exitClosedPipe = 141 // the exit code that shells report after SIGPIPE

// errClosedPipe means that nobody reads stdout or stderr any more.
var errClosedPipe = errors.New("the output's pipe is closed")

// runWithCleanup is run for the commands that must remove their test data. SIGHUP and a closed pipe
// end their context, as Ctrl-C does, instead of the program.
func runWithCleanup(ctx context.Context, args []string) int {
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		// It stays caught after the first one, since a closed terminal can cause two.
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}
	// While SIGPIPE is caught, a write returns an error. The signal itself may as well come from a server's socket.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	defer context.AfterFunc(ctx, func() {
		fmt.Fprintln(os.Stderr, "distlock: cleaning up; a second signal may leave test data on the server")
	})()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watched := func(f *os.File) io.Writer {
		if term.IsTerminal(int(f.Fd())) { // a progress bar needs the file itself
			return f
		}
		return watchedFile{f, cancel}
	}
	code := run(ctx, env{os.Stdin, watched(os.Stdout), watched(os.Stderr)}, args)
	if errors.Is(context.Cause(ctx), errClosedPipe) && args[0] != "demo" { // the demo exits with 1
		return exitClosedPipe
	}
	return code
}

// A watchedFile ends its command when its pipe is closed, or when the results on stdout are lost in another way.
type watchedFile struct {
	file   *os.File
	cancel context.CancelCauseFunc
}

func (w watchedFile) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	switch {
	case errors.Is(err, syscall.EPIPE):
		w.cancel(errClosedPipe)
		return n, errClosedPipe
	case err != nil && w.file == os.Stdout:
		w.cancel(err)
	}
	return n, err
}
