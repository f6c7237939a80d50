package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"

	"example.com/distlock/cmd/distlock/internal/demo"
)

func runDemo(ctx context.Context, env env, args []string) error {
	flags := flag.NewFlagSet("distlock demo", flag.ContinueOnError)
	flags.Usage = func() {
		fmt.Fprint(flags.Output(), "usage: distlock demo [flags] story ...\n"+
			"       distlock demo -web [flags] [story ...]\n\n"+
			"distlock demo shows on real servers how locks work and fail. The stories are:\n\n")
		demo.List(flags.Output())
		fmt.Fprint(flags.Output(), "  all        all stories and a summary, in about four minutes\n\n"+
			"It starts the servers, which `make deps` installs, or uses yours (without password and TLS).\n"+
			"Its keys there begin with distlock-demo. On ZooKeeper and etcd, distlock-demo/version stays.\n"+
			"clock, failover and amnesia harm servers, so they always start their own.\n"+
			"The exit code is 1 if a scene does not happen as told, 2 for wrong arguments, and 130 after\nCtrl-C, or 0 with -web.\n\n")
		flags.PrintDefaults()
	}
	cfg := demo.Config{Provider: "processes"}
	flags.Func("backends", "play only the scenes on this `list` of backends, from redis,redlock,zookeeper,etcd", list(&cfg.Backends))
	flags.Func("redis", "`host:port` of your Redis, or a list of five for Redlock.\nWith one, Redlock uses its databases 0 to 4", list(&cfg.Redis))
	flags.Func("zookeeper", "`host:port` of your ZooKeeper, or a list", list(&cfg.ZooKeeper))
	flags.Func("etcd", "`host:port` of your etcd, or a list", list(&cfg.Etcd))
	flags.Var((*textFlag)(&cfg.Provider), "provider", "`how` to start servers: processes or containers")
	web := flags.Bool("web", false, "serve a page on 127.0.0.1 that animates evolution, watchdog, redlock and the five attacks,\nand has a playground where you cause the faults")
	port := flags.Int("port", 0, "`number` of the port for -web (default: any free port)")
	if strayURL(args) { // other errors would repeat it
		return usageError("the address of a server must be host:port, and no URL; see -h")
	}
	for ; ; args = flags.Args()[1:] { // flags may follow stories
		if err := parseFlags(env, flags, args); err != nil {
			return err
		}
		if flags.NArg() == 0 {
			break
		}
		cfg.Stories = append(cfg.Stories, flags.Arg(0))
	}
	if *port != 0 && !*web {
		return &statusError{exitUsage, errors.New("-port needs -web")}
	}
	if cfg.Stories == nil && !*web {
		flags.Usage()
		return &statusError{code: exitUsage}
	}

	var err error
	if *web {
		err = demo.Serve(ctx, cfg, *port, env.stdout)
	} else {
		err = demo.Run(ctx, cfg, env.stdout)
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(err, demo.ErrInvalid):
		return &statusError{exitUsage, err}
	case errors.Is(cause, errClosedPipe), errors.As(cause, new(*os.PathError)): // the output has failed
		return cause
	case ctx.Err() != nil && *web: // the usual way to end it
		return nil
	case ctx.Err() != nil:
		return &statusError{exitInterrupted, errors.New("interrupted")}
	default:
		return err
	}
}

// runActor runs in the processes that act in the stories.
func runActor(ctx context.Context, env env, _ []string) error {
	demo.ActorMain(ctx, env.stdin, env.stdout)
	return nil
}
