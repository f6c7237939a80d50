// Command gocron runs a job once in each period, although gocron starts it in every replica. It is
// for a service that already schedules with gocron. Otherwise use [distlock.Repeat], as
// examples/service does.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-gocron
//
// # Why this is not a gocron.Locker
//
// The obvious adapter implements gocron.Locker with TryLock. But gocron unlocks when the job returns.
// If the job is short, a replica whose clock is a few milliseconds behind finds the lock free, and runs
// the same period again. A Locker also cannot stop a job whose lock is lost, and does not learn whether
// the job has failed. So the task itself calls [distlock.Once], with the period in the name.
//
// # What Repeat does better
//
//   - Here, a period is skipped without a report if no replica runs at its scheduled time.
//   - Each replica tries a period once. If all of them fail, nobody tries again.
//   - Each period has its own lock. So a late job can overlap with the next one, and its token
//     does not fence one period against another.
//   - gocron does not tell a task its scheduled time, so the periods must have a fixed length.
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

	"github.com/go-co-op/gocron/v2"

	"example.com/distlock"
	_ "example.com/distlock/redisbackend" // or redlockbackend, zkbackend, etcdbackend
)

const (
	jobName = "example/gocron-report"

	// spec must fire once in each period. Periods begin at the multiples of their length, in UTC.
	spec   = "*/10 * * * * *"
	period = 10 * time.Second

	// keep is how long a period stays done. It allows for a task that starts at the end of its period,
	// for its wait, and for clocks that differ.
	keep = 2*period + 10*time.Minute
)

// A job does the work of the period that begins at due.
type job func(ctx context.Context, lock *distlock.Lock, due time.Time) error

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

	scheduler, err := gocron.NewScheduler(gocron.WithLocation(time.UTC))
	if err != nil {
		return err
	}
	if _, err := scheduler.NewJob(gocron.CronJob(spec, true), oncePerPeriod(client, jobName, sendReport)); err != nil {
		return errors.Join(err, scheduler.Shutdown())
	}
	scheduler.Start()
	<-ctx.Done()
	return scheduler.Shutdown() // ends the job's context, and waits for it
}

// oncePerPeriod returns a task that runs fn unless some replica has done the present period. While
// one replica runs fn, the others wait, and take over if it fails or dies.
func oncePerPeriod(locker distlock.Locker, name string, fn job) gocron.Task {
	return gocron.NewTask(func(ctx context.Context) error {
		due := time.Now().UTC().Add(time.Second).Truncate(period) // a timer can be early by the wall clock
		_, err := distlock.Once(ctx, locker, name+"/"+due.Format(time.RFC3339), keep,
			func(ctx context.Context, lock *distlock.Lock) error { return fn(ctx, lock, due) },
			distlock.WithWait(period))
		return err
	})
}

// sendReport stands for your work. It must return an error if it stops early, or the period counts
// as done. A replica can die between the last step and the mark that the period is done, so a second
// run must do no harm. Use due as an idempotency key.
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
