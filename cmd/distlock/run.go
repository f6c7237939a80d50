package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"example.com/distlock"
	"example.com/distlock/cmd/distlock/internal/supervise"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/serverurl"
)

// Exit codes of distlock run. All others are those of the command. As env and timeout do,
// run uses numbers for its own failures that few commands use.
const (
	exitMaxTime   = 122
	exitLost      = 123
	exitHeld      = 124
	exitServer    = 125
	exitCannotRun = 126
	exitNotFound  = 127
	exitSignal    = 128 // plus the number of the signal that ended the command
)

// A job is one use of distlock run.
type job struct {
	*runArgs
	env    env
	url    *serverurl.URL
	runner *supervise.Runner
	ran    bool
	result supervise.Result
	paused atomic.Bool // the wait for the lock has met a quarantine

	releaseErr atomic.Pointer[error] // if the server has not confirmed the release
}

func runRun(ctx context.Context, env env, args []string) error {
	debug.SetGCPercent(200) // spares a short run its only collection, which takes several milliseconds
	a, err := parseRunArgs(env, args)
	if err != nil {
		return err
	}
	j := &job{runArgs: a, env: env}
	if j.url, err = parseServer(a.server); err != nil {
		return &statusError{exitUsage, err}
	}
	j.url.OnWarning(j.warn) // even without -v, since the URL may name other locks than intended
	if j.shares() && j.url.Scheme.Name == "redlock" {
		return usageError("Redlock has only exclusive locks; -shared and -limit need Redis, ZooKeeper or etcd")
	}
	if j.shares() && isPostgres(j.url) {
		return usageError("PostgreSQL has only exclusive locks; -shared and -limit need Redis, ZooKeeper or etcd")
	}
	if j.url.TTL > 0 && !j.hasTTL {
		if j.ttl = j.url.TTL; j.ttl < time.Second {
			return usageError("the URL's ttl must be at least 1s, got %v", j.ttl)
		}
	}
	if j.runner, err = supervise.Open(j.warn); err != nil {
		return &statusError{exitCannotRun, err}
	}
	defer j.runner.Close()

	// A signal ends the wait for the lock. Once the command runs, the runner passes it on.
	ctx, stop := signal.NotifyContext(ctx, supervise.Terminating()...)
	defer stop()
	ctrlC := make(chan os.Signal, 1)
	if !signal.Ignored(os.Interrupt) {
		signal.Notify(ctrlC, os.Interrupt)
	}

	err = j.lockAndRun(ctx)
	if short, ok := errors.AsType[shortTTLError](err); ok && !j.ran { // ZooKeeper's servers have a limit
		if j.verbose {
			j.warn(fmt.Errorf("using -ttl %v, since the server grants no more", short.GrantedTTL()))
		}
		j.ttl = short.GrantedTTL()
		err = j.lockAndRun(ctx)
	}

	signal.Stop(ctrlC) // waits for a delivery that has begun
	if status, ok := errors.AsType[*statusError](err); ok && status.code == exitInterrupted {
		if j.result.Signal == syscall.SIGINT || j.result.Code == 0 && len(ctrlC) > 0 {
			return &sigintError{status}
		}
	}
	return err
}

// A shortTTLError says that the server has granted too short a TTL for the safety margin.
type shortTTLError interface {
	error
	GrantedTTL() time.Duration
}

func (j *job) warn(err error) { j.env.warn("run", err) }

// connect returns the job's Client. Its safety margin depends on the driver's quarantine.
func (j *job) connect(ctx context.Context) (client *distlock.Client, err error) {
	logger := slog.New(slog.DiscardHandler)
	if j.verbose {
		logger = slog.New(slog.NewTextHandler(j.env.stderr, &slog.HandlerOptions{Level: slog.LevelWarn, ReplaceAttr: hidePasswordsInLog}))
	}
	err = j.url.Open(ctx, func(d driver.Driver) (err error) {
		j.quarantine = optional.QuarantineOf(d)
		if err := j.checkGrace(); err != nil {
			return err
		}
		client, err = distlock.New(d, distlock.WithTTL(j.ttl), distlock.WithSafetyMargin(j.margin()), distlock.WithLogger(logger),
			distlock.WithObserver(j.notePause), distlock.WithObserver(j.noteRelease))
		return err
	})
	return client, err
}

// notePause tells the user why the command is late. A brief pause sends no such event.
func (j *job) notePause(_ context.Context, ev distlock.Event) {
	if pause := quarantine.In(ev.Err); ev.Kind == distlock.EventWaiting && pause != nil && !j.paused.Swap(true) {
		j.warn(fmt.Errorf("waiting: the lock server is %w", pause))
	}
}

// noteRelease keeps the error of the release, which is none of the work and so not in the result of Do.
func (j *job) noteRelease(_ context.Context, ev distlock.Event) {
	if ev.Kind == distlock.EventReleased && ev.Err != nil {
		j.releaseErr.Store(&ev.Err)
	}
}

// noteLinger tells the user why the run outlasts its command.
func (j *job) noteLinger() {
	if j.verbose {
		j.warn(errors.New("the command has exited, but its background steps keep the lock; -leave-background would release it"))
	}
}

// lockAndRun runs the command under the lock, or skips it.
func (j *job) lockAndRun(ctx context.Context) (err error) {
	client, err := j.connect(ctx)
	if err != nil {
		return withCode(err, exitServer)
	}
	defer func() {
		failure := client.Close()
		if release := j.releaseErr.Load(); failure == nil && release != nil && err == nil {
			failure = *release
		}
		if failure != nil && j.omitsServer(ctx, err) {
			j.warn(fmt.Errorf("cannot unlock, so the lock may stay held until its TTL is over: %w", failure))
		}
	}()

	info, nested := heldByCaller(ctx, client, j.name)
	if nested {
		if err := j.checkNested(info); err != nil {
			return err
		}
	}
	switch {
	case j.wait > 0:
		err = j.waitAndRun(ctx, client)
	case j.once > 0:
		err = j.runOnce(ctx, client)
	default:
		try, cancel := context.WithTimeout(ctx, answerTimeout) // j.run ignores it
		defer cancel()
		_, err = distlock.TryDo(try, client, j.name, j.run, j.sharing())
		if !j.ran && quarantine.In(err) != nil { // the server answers, and TryDo waits if its context has the time
			_, err = distlock.TryDo(ctx, client, j.name, j.run, j.sharing())
			break
		}
		if !j.ran && err != nil {
			err = explain(try, j.url, err)
		}
		if !j.ran && err != nil && errors.Is(try.Err(), context.DeadlineExceeded) {
			j.warn(err) // now, since Close may wait for the server too
			return &statusError{code: exitServer}
		}
	}
	switch {
	case err != nil && j.ran:
		return withCode(err, exitOK)
	case errors.Is(err, distlock.ErrLimit):
		return usageError("%w; give all runs of this name the same -limit, or -shared; a run that was killed counts until its TTL is over", err)
	case err != nil:
		return withCode(err, exitServer)
	case j.ran:
		return nil
	case nested:
		return j.badSkip(j.nestedError(info))
	}
	return j.skip(ctx, client)
}

// omitsServer reports whether err is nil or only about a signal or the command, and so hides that the server has failed.
func (j *job) omitsServer(ctx context.Context, err error) bool {
	if !j.ran {
		return ctx.Err() != nil
	}
	status, ok := errors.AsType[*statusError](err)
	return err == nil || ok && status.code != exitOK && !j.result.Expired
}

// run runs the command until it has ended. Unless the command succeeds, run returns a statusError.
func (j *job) run(_ context.Context, lock *distlock.Lock) error {
	j.ran = true
	r, err := j.runner.Run(supervise.Job{
		Args: j.command, Env: commandEnv(lock),
		MaxTime: j.maxTime, Grace: j.gracePeriod(), Overrun: j.overrun(), Strict: j.once > 0,
		LeaveBackground: j.leaveBackground, OnLinger: j.noteLinger,
	}, lock)
	j.result = r
	switch {
	case errors.Is(err, supervise.ErrAbandoned):
		return &statusError{exitSignal + int(r.Signal), err}
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return &statusError{exitNotFound, withNotFoundHint(err, j.command[0])}
	case err != nil:
		return &statusError{exitCannotRun, err}
	case r.Expired && lock.Err() != nil:
		return &statusError{exitLost, fmt.Errorf("stopped the command: %w", lock.Err())}
	case r.Expired:
		return &statusError{exitLost, fmt.Errorf("stopped the command: lock %q was not renewed in time", j.name)}
	case r.TimedOut:
		return &statusError{exitMaxTime, fmt.Errorf("stopped the command after -max-time %v", j.maxTime)}
	case r.Signal != 0:
		return &statusError{code: exitSignal + int(r.Signal)}
	case r.Code != 0:
		return &statusError{code: r.Code}
	case r.Interrupted && j.once > 0:
		return &statusError{exitInterrupted, errors.New("not marked as done, since a signal has interrupted the command")}
	}
	return nil
}

// withNotFoundHint adds the likely cause to the error for a missing command.
func withNotFoundHint(err error, command string) error {
	if _, missing := exec.LookPath(command); missing == nil {
		return fmt.Errorf("%w; the file exists, so check its #! line, also for a Windows line end", err)
	}
	if strings.ContainsAny(command, " =|;&") {
		return fmt.Errorf("%w; for a line of shell code, write: -- sh -c 'line'", err)
	}
	if filepath.Base(command) == command {
		return fmt.Errorf("%w; give its full path, since cron has a short PATH", err)
	}
	return err
}

// flagNames rewords the library's complaints about its arguments.
var flagNames = strings.NewReplacer("argument: WithTTL ", "argument: -ttl ", "argument: keep ", "argument: -once ")

// withCode adds an exit code to err, unless the command has set one.
func withCode(err error, code int) error {
	switch {
	case errors.As(err, new(*statusError)):
		return err
	case errors.Is(err, distlock.ErrLost):
		code = exitLost
	case errors.Is(err, context.Canceled):
		code = exitInterrupted
	case errors.Is(err, distlock.ErrInvalid):
		code, err = exitUsage, errors.New(flagNames.Replace(err.Error()))
	case errors.Is(err, distlock.ErrHeld):
		code = exitHeld
	}
	return &statusError{code, err}
}
