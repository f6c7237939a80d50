// Command cron runs a scheduled job once per period, although all replicas schedule it.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-cron
//
// To start one replica:
//
//	DISTLOCK_SERVER='redis://localhost?ttl=5s' go run .
//
// If the job fails or its replica dies, the job runs again, from the start. A period is skipped if no
// replica runs at its scheduled time: cron does not catch up. Each period has its own lock, so a
// late job can overlap with the next period's.
//
// To make this your program, copy the folder, adjust the replace line in go.mod, set the
// constants, and put your work into sendReport.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/robfig/cron/v3"

	"example.com/distlock"
	_ "example.com/distlock/redisbackend" // or redlockbackend, zkbackend, etcdbackend
)

const (
	jobName = "example/report"
	// spec is in UTC, and its first field, the seconds, is optional. For another time zone, write
	// "CRON_TZ=Europe/Berlin 30 4 * * *", and import time/tzdata if the machine has no zone files. Avoid
	// the hour in which the clocks change: it is skipped in spring, and gives two periods in autumn.
	spec = "*/10 * * * * *"

	retryPause = 5 * time.Second  // between the attempts of one replica
	timeLimit  = time.Minute      // for all attempts, from the scheduled time
	keep       = time.Hour        // how long a period stays done: more than timeLimit plus any clock skew
	grace      = 20 * time.Second // how long a job may go on after SIGTERM
)

// parser refuses descriptors, because "@every 1h" counts from the start of each process. The
// replicas would not agree on the periods.
var parser = cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow)

// A job does the work of the period that was scheduled for due. It must return an error if it
// stops early, as when ctx ends. Otherwise the period counts as done.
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

// run is one replica. It returns when ctx has ended and its jobs have returned.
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
	return schedule(ctx, client, spec, sendReport)
}

// schedule runs fn at the times of spec until ctx ends.
func schedule(ctx context.Context, locker distlock.Locker, spec string, fn job) error {
	// Without Recover, a job that panics would end one replica after the other.
	c := cron.New(cron.WithParser(parser), cron.WithLocation(time.UTC), cron.WithChain(cron.Recover(cron.DefaultLogger)))
	var id cron.EntryID
	id, err := c.AddFunc(spec, func() {
		// cron does not pass the scheduled time, and time.Now differs between replicas. Prev has it:
		// the scheduler sets Prev before it answers Entry. If this goroutine starts a whole period
		// late, it gets the next period, and leaves its own to the other replicas.
		runPeriod(ctx, locker, c.Entry(id).Prev, fn)
	})
	if err != nil {
		return fmt.Errorf("schedule %q: %w", spec, err)
	}
	// After a freeze or a suspend, cron's next sleep is too long by as much. This keeps its sleeps short.
	c.Schedule(cron.Every(5*time.Second), cron.FuncJob(func() {}))
	c.Start()
	slog.Info("scheduled", "spec", spec, "next", c.Entry(id).Next)

	<-ctx.Done()
	slog.Info("shutting down", "grace", grace)
	<-c.Stop().Done()
	return nil
}

// runPeriod returns when some replica has done the period, when its time is over, or after ctx has ended.
func runPeriod(ctx context.Context, locker distlock.Locker, due time.Time, fn job) {
	name := jobName + "/" + due.UTC().Format(time.RFC3339)
	// The deadline also stops a replica that wakes up so late that the server has forgotten the period.
	period, cancel := context.WithDeadline(context.WithoutCancel(ctx), due.Add(timeLimit))
	defer cancel()
	// At shutdown, only a job that has begun may go on. If it is interrupted, another replica runs it again.
	var working atomic.Bool
	defer context.AfterFunc(ctx, func() {
		if working.Load() {
			time.AfterFunc(grace, cancel)
		} else {
			cancel()
		}
	})()
	// If the job fails, Once lets each waiting replica try. After the last one, only this loop retries.
	for {
		_, err := distlock.Once(period, locker, name, keep, func(ctx context.Context, lock *distlock.Lock) error {
			working.Store(true)
			return fn(ctx, lock, due)
		})
		working.Store(false)
		if err == nil || ctx.Err() != nil {
			return
		}
		select {
		case <-time.After(retryPause): // Once has logged the error
		case <-period.Done():
			slog.Error("giving up; another replica may still finish the job", "name", name, "error", err)
			return
		}
	}
}

// sendReport stands for your work. A replica can die between the last step and the mark that the
// period is done, so a second run must do no harm. Use due as an idempotency key, and fence
// database writes with lock.Token.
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
