// Command cron runs a job once in each period of a crontab, in one of its replicas.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-cron
//
// To start one replica:
//
//	DISTLOCK_SERVER='redis://localhost?ttl=5s' go run .
//
// If the job fails, or its replica dies or gets SIGTERM, another replica runs it again from the
// start, unless the next period has begun. See [distlock.Repeat] for the rules. A job that panics
// ends its replica, and is tried again after pauses that grow quickly.
//
// To make this your program, copy the folder, adjust the replace line in go.mod, set the
// constants, and put your work into sendReport. If your service already schedules with gocron,
// see the folder gocron.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"
	_ "time/tzdata" // for CRON_TZ on machines without zone files

	"github.com/robfig/cron/v3"

	"example.com/distlock"
	_ "example.com/distlock/redisbackend" // or redlockbackend, zkbackend, etcdbackend
)

const (
	jobName = "example/report"

	// spec is in UTC, and its first field, the seconds, is optional. For another time zone, write
	// "CRON_TZ=Europe/Berlin 30 4 * * *". Avoid the hour in which the clocks change: a job at 2:30 in
	// Berlin does not run on that day in spring, and runs twice in autumn. Repeat warns of that.
	spec = "*/10 * * * * *"
)

var parser = cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	if err := run(ctx); err != nil {
		slog.Error("exiting", "error", err)
		os.Exit(1)
	}
}

// run is one replica. It returns when ctx has ended and the job has stopped.
func run(ctx context.Context) error {
	server := os.Getenv("DISTLOCK_SERVER") // may contain a password, so do not log it
	if server == "" {
		return errors.New("set DISTLOCK_SERVER to the URL of the lock server, such as redis://localhost:6379")
	}
	client, err := distlock.Open(context.WithoutCancel(ctx), server) // a signal during the start is no error
	if err != nil {
		return fmt.Errorf("DISTLOCK_SERVER: %w", err)
	}
	defer client.Close()

	schedule, err := parser.Parse(spec)
	if err != nil {
		return fmt.Errorf("schedule %q: %w", spec, err)
	}
	return distlock.Repeat(ctx, client, jobName, schedule, sendReport)
}

// sendReport stands for your work. It must return an error if it stops early, or the period counts
// as done. A replica can die between the last step and the mark that the period is done, so a second
// run must do no harm. Use due as an idempotency key, and fence database writes with lock.Token.
func sendReport(ctx context.Context, lock *distlock.Lock, due time.Time) error {
	select {
	case <-time.After(5 * time.Second):
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if err := lock.Err(); err != nil { // after a freeze, this knows of the loss before ctx does
		return err
	}
	slog.Info("report sent", "period", due)
	return nil
}
