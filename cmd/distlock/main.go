package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/term"

	"example.com/distlock/cmd/distlock/internal/demo"
	"example.com/distlock/cmd/distlock/internal/supervise"
	"example.com/distlock/internal/serverurl"
)

// A command is one subcommand.
type command struct {
	name    string
	summary string // if empty, usage does not list the command
	run     func(ctx context.Context, env env, args []string) error
}

// env contains the standard streams, so that tests can replace them.
type env struct {
	stdin          io.Reader
	stdout, stderr io.Writer
}

// isTerminal reports whether one of the standard streams is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// warn prints err on stderr. It escapes what a terminal would obey, since err may quote a server,
// and hides the password in a name that is a URL.
func (e env) warn(command string, err error) {
	fmt.Fprintf(e.stderr, "distlock %s: %s\n", command, printable(serverurl.RedactMessage(err.Error())))
}

var commands = []command{
	{"run", "run a command while holding a lock, so that it does not overlap", runRun},
	{"list", "list the locks that are held, or the jobs that are done", runList},
	{"inspect", "show who holds a lock", runInspect},
	{"unlock", "take a stuck lock away from its holder", runUnlock},
	{"forget", "let a job that is done run again", runForget},
	{"check", "tell whether a server is fit for locks, and how to fix it", runCheck},
	{"bench", "start servers, measure all backends and print a comparison", runBench},
	{"demo", "show on real servers how locks work and fail", runDemo},
	{"version", "show the version of this program", runVersion},
	{holdCommand, "", runHold},
	{demo.ActorCommand, "", runActor},
}

func main() {
	hidePasswords()

	// The first signal stops the command cleanly. A second one kills the program.
	ctx, stop := signal.NotifyContext(context.Background(), notIgnored(os.Interrupt, syscall.SIGTERM)...)
	context.AfterFunc(ctx, stop)
	if len(os.Args) > 1 && slices.Contains([]string{"check", "bench", "demo"}, os.Args[1]) {
		os.Exit(runWithCleanup(ctx, os.Args[1:]))
	}
	os.Exit(run(ctx, env{os.Stdin, os.Stdout, os.Stderr}, os.Args[1:]))
}

// notIgnored returns signals without those that distlock was started to ignore: SIGHUP under
// nohup, and SIGINT in the background of a script.
func notIgnored(signals ...os.Signal) []os.Signal { return slices.DeleteFunc(signals, signal.Ignored) }

// Exit codes. A command can choose another one with a statusError.
const (
	exitOK    = 0
	exitError = 1
	exitUsage = 2
)

// run runs the command that args name and returns the exit code.
func run(ctx context.Context, env env, args []string) int {
	switch {
	case len(args) == 0, len(args) == 1 && isHelp(args[0]), isHelp(args[0]) && isHelp(args[1]):
		usage(env.stdout)
		return exitOK
	case isHelp(args[0]) && slices.Contains([]string{"urls", "url", "server"}, strings.ToLower(args[1])):
		_, _ = io.WriteString(env.stdout, urlsHelp)
		return exitOK
	}
	name, rest, help := args[0], args[1:], isHelp(args[0])
	if help {
		name, rest = args[1], []string{"-h"}
	} else if name == "-version" || name == "--version" {
		name = "version"
	}
	for _, c := range commands {
		if c.name == name && (c.summary != "" || !help) {
			if help {
				env.stderr = env.stdout // -h prints there
			}
			return code(env, c, c.run(ctx, env, rest))
		}
	}
	if strings.HasPrefix(name, "-") {
		fmt.Fprint(env.stderr, "distlock: flags go after the command\n\n")
	} else {
		fmt.Fprintf(env.stderr, "distlock: unknown command %q\n\n", shorten(name))
	}
	usage(env.stderr)
	return exitUsage
}

func isHelp(arg string) bool { return slices.Contains([]string{"help", "-h", "-help", "--help"}, arg) }

// A statusError is an error with an exit code. If err is nil, nothing is printed.
type statusError struct {
	code int
	err  error
}

func (e *statusError) Unwrap() error { return e.err }

func (e *statusError) Error() string {
	if e.err == nil {
		return fmt.Sprintf("exit code %d", e.code)
	}
	return e.err.Error()
}

// A sigintError makes the program end by SIGINT, which shells report as exit code 130.
type sigintError struct{ *statusError }

func (e *sigintError) Unwrap() error { return e.statusError }

func usageError(format string, args ...any) error {
	return &statusError{exitUsage, fmt.Errorf(format, args...)}
}

// code reports err, and returns the exit code for it.
func code(env env, c command, err error) int {
	var status *statusError
	switch {
	case err == nil, errors.Is(err, flag.ErrHelp):
		return exitOK
	case errors.Is(err, errClosedPipe): // the reader has seen enough
		return exitError
	case errors.As(err, &status):
		if status.err != nil {
			env.warn(c.name, status.err)
		}
		if errors.As(err, new(*sigintError)) {
			supervise.Interrupt()
		}
		return status.code
	}
	env.warn(c.name, err)
	return exitError
}

// parse parses the flags of a command that takes no arguments.
func parse(env env, flags *flag.FlagSet, args []string) error {
	if err := parseFlags(env, flags, args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return usageError("unexpected argument %q; see -h", shorten(flags.Arg(0)))
	}
	return nil
}

// givenFlags returns the names of the flags that the user has set.
func givenFlags(flags *flag.FlagSet) map[string]bool {
	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	return given
}

// serverValue returns the part of args[i] that is the value of -server, if there is one.
func serverValue(args []string, i int) (string, bool) {
	isServer := func(arg string) bool { return arg == "-server" || arg == "--server" }
	if name, value, _ := strings.Cut(args[i], "="); isServer(name) {
		return value, true
	}
	return args[i], i > 0 && isServer(args[i-1])
}

// strayURL reports whether args has a URL that is not the value of -server.
func strayURL(args []string) bool {
	for i, arg := range args {
		if _, ok := serverValue(args, i); !ok && strings.Contains(arg, "://") {
			return true
		}
	}
	return false
}

// parseFlags parses the flags. After -h, it prints the usage.
func parseFlags(env env, flags *flag.FlagSet, args []string) error {
	flags.SetOutput(io.Discard) // the flag package would repeat an argument of any length
	err := flags.Parse(args)
	flags.SetOutput(env.stderr)
	switch {
	case errors.Is(err, flag.ErrHelp):
		flags.Usage()
	case err != nil:
		return usageError("%s; see -h", shorten(err.Error()))
	}
	return err
}

// A textFlag is a string that must not be given empty. Otherwise an unset variable would silently choose the default.
type textFlag string

func (f *textFlag) String() string { return string(*f) }

func (f *textFlag) Set(text string) error {
	if strings.TrimSpace(text) == "" {
		return errors.New("it is empty, as if a variable were not set; to keep the default, leave the flag out")
	}
	*f = textFlag(text)
	return nil
}
