package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench"
	"example.com/distlock/internal/duration"
)

const (
	holdCommand     = bench.HoldCommand
	exitInterrupted = 130 // the exit code that shells report after Ctrl-C
)

func runBench(ctx context.Context, env env, args []string) error {
	flags := flag.NewFlagSet("distlock bench", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), "distlock bench starts servers for each backend, measures locks on them, and prints a\n"+
			"comparison. It takes about five minutes. The servers run in containers if Docker works, and\n"+
			"otherwise as local processes, which needs redis-server, ZooKeeper and Go.\n\n"+
			"With -server, it measures your own servers instead, and leaves out the workloads that kill\n"+
			"servers: recovery, failover, restart and loss. It loads them as heavily as it can. It writes under\n"+
			"a new prefix inside the URL's, and removes that in the end. On PostgreSQL, leftover locks expire.\n\n"+
			"The exit code is 1 after a violation or a failed measurement, 2 for a wrong flag, and 130 after\n"+
			"Ctrl-C. The reports are also written after 1 and 130. After Ctrl-C, those of the previous\n"+
			"run are kept as earlier.*. SIGTERM and SIGHUP act like Ctrl-C. So does a closed pipe, but with 141.\n\n")
		flags.PrintDefaults()
	}
	var cfg bench.Config
	flags.Func("backends", "`list` of backends, from "+strings.Join(bench.Backends, ",")+" (default "+strings.Join(bench.Default, ",")+")", list(&cfg.Backends))
	flags.Func("server", "`URL` of running servers, such as redis://host; see distlock help urls. Repeat it for more\n"+
		"columns. Other users can see arguments, so put a password into a file: redis://host?password_file=path\n"+
		"(default: start servers; $"+serverVariable+" is ignored)", func(url string) error {
		cfg.Servers = append(cfg.Servers, url) // Run checks the rest: an error from here would repeat the password
		return new(textFlag).Set(url)
	})
	var workloads strings.Builder
	for _, w := range bench.Workloads {
		fmt.Fprintf(&workloads, "\n%-9s %s", w.Name, w.Does)
	}
	flags.Func("workloads", "`list` of workloads (default all), from"+workloads.String(), list(&cfg.Workloads))
	duration.Var(flags, &cfg.Duration, "duration", 3*time.Second, duration.Timeout, "measured `time` of each main load, over three rounds; the other loads take half of it or less")
	duration.Var(flags, &cfg.Warmup, "warmup", 0, duration.Lease, "longest `time` to wait for a steady rate, for each backend (default 20 times -duration)")
	duration.Var(flags, &cfg.TTL, "ttl", 10*time.Second, duration.Lease, "`TTL` of the locks, except where -crash-ttl applies")
	duration.Var(flags, &cfg.CrashTTL, "crash-ttl", 3*time.Second, duration.Lease, "`TTL` of the locks in the workloads crash, partition, failover and restart")
	flags.IntVar(&cfg.Crashes, "crashes", 5, "`number` of holders to kill and to cut off, for each backend")
	flags.Var((*textFlag)(&cfg.Provider), "provider", "`how` to run the servers: auto, containers, processes or external\n(default $DISTLOCK_TESTBED, or auto). Set the host:port of external servers in\n"+
		"DISTLOCK_TESTBED_REDIS, DISTLOCK_TESTBED_ZOOKEEPER and DISTLOCK_TESTBED_ETCD, or use -server")
	var (
		short  = flags.Bool("short", false, "run a quick benchmark: -duration 1s -warmup 2s -crash-ttl 2s -crashes 1,\nunless you set these flags")
		quiet  = flags.Bool("quiet", false, "do not show the progress")
		full   = flags.Bool("full", false, "print all rows with their methods and reasons, instead of one screen")
		asJSON = flags.Bool("json", false, "print JSON instead of the table")
		out    = flags.String("out", "bench-results", "`folder` for report.html, report.md and report.json; if empty, no files are written")
	)
	if strayURL(args) { // other errors would repeat it
		return usageError("a URL must follow -server, and each needs its own; see -h")
	}
	if err := parse(env, flags, args); err != nil {
		return err
	}
	if *short {
		given := givenFlags(flags)
		for name, value := range map[string]string{"duration": "1s", "warmup": "2s", "crash-ttl": "2s", "crashes": "1"} {
			if !given[name] {
				if err := flags.Set(name, value); err != nil {
					return err
				}
			}
		}
	}
	if !*quiet {
		cfg.Progress = env.stderr
	}

	if *out != "" { // fail now, and not after minutes
		if err := os.MkdirAll(*out, 0o777); err != nil {
			return err
		}
	}

	report, err := bench.Run(ctx, cfg)
	switch {
	case errors.Is(err, bench.ErrInterrupted):
		return &statusError{exitInterrupted, err}
	case errors.Is(err, bench.ErrIncomplete) && !errors.Is(err, distlock.ErrInvalid):
		return err
	case err != nil:
		return &statusError{exitUsage, err}
	}
	write := report.WriteSummary
	switch {
	case *asJSON:
		write = report.WriteJSON
	case *full:
		write = report.WriteTerminal
	}
	if err := write(env.stdout); err != nil && !report.Interrupted && !errors.Is(err, errClosedPipe) { // the files need no reader
		return err
	}
	if *out != "" {
		if report.Interrupted {
			if err := keepEarlier(*out, env.stderr); err != nil {
				return err
			}
		}
		if err := writeFiles(*out, report); err != nil {
			return err
		}
		fmt.Fprintf(env.stderr, "wrote all rows and charts to %s, also as .md and .json\n", filepath.Join(*out, "report.html"))
	}
	err = report.Err()
	if errors.Is(err, bench.ErrInterrupted) {
		return &statusError{exitInterrupted, err}
	}
	return err
}

// list returns a function that parses a comma-separated list and stores it in to.
func list(to *[]string) func(string) error {
	return func(s string) error {
		*to = nil
		for item := range strings.SplitSeq(s, ",") {
			if item = strings.TrimSpace(item); item != "" {
				*to = append(*to, item)
			}
		}
		if len(*to) == 0 {
			return errors.New("the list is empty")
		}
		return nil
	}
}

// keepEarlier renames the reports of a run that was not interrupted, so that Ctrl-C does not
// cost them.
func keepEarlier(dir string, log io.Writer) error {
	var earlier bench.Report
	data, _ := os.ReadFile(filepath.Join(dir, "report.json"))
	if ok := json.Unmarshal(data, &earlier) == nil; !ok || earlier.Interrupted {
		return nil
	}
	for _, ext := range []string{".html", ".md", ".json"} {
		err := os.Rename(filepath.Join(dir, "report"+ext), filepath.Join(dir, "earlier"+ext))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	fmt.Fprintf(log, "kept the earlier run as %s\n", filepath.Join(dir, "earlier.*"))
	return nil
}

func writeFiles(dir string, report *bench.Report) error {
	for name, write := range map[string]func(io.Writer) error{
		"report.html": report.WriteHTML, "report.md": report.WriteMarkdown, "report.json": report.WriteJSON,
	} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		if err := errors.Join(write(f), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

// runHold runs in the process that the crash workload kills.
func runHold(ctx context.Context, env env, args []string) error {
	return bench.HoldMain(ctx, args, env.stdin, env.stdout)
}
