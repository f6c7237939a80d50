package migrating

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/fence/redisfence"
)

// The rest of this file is the Go code of docs/using/migrating.md.

type Work = func(ctx context.Context) error

// withBoth is version B. withOld runs work under the old lock.
func withBoth(ctx context.Context, next distlock.Locker, name string, withOld func(context.Context, Work) error, work Work) error {
	return distlock.Do(ctx, next, name, func(ctx context.Context, _ *distlock.Lock) error {
		return withOld(ctx, work)
	})
}

type Job = func(ctx context.Context, lock *distlock.Lock) error

func onceOnBoth(ctx context.Context, next, old distlock.Locker, name string, keep time.Duration, job Job) (ran bool, err error) {
	_, err = distlock.Once(ctx, next, name, keep, func(ctx context.Context, _ *distlock.Lock) (err error) {
		ran, err = distlock.Once(ctx, old, name, keep, job)
		return err
	})
	return ran, err
}

func claimBoth(ctx context.Context, tx *redis.Tx, next, old *distlock.Lock) error {
	if err := (redisfence.Fence{Prefix: "fence2"}).Claim(ctx, tx, next.Name(), next.Token()); err != nil {
		return err
	}
	return redisfence.Fence{}.Claim(ctx, tx, old.Name(), old.Token())
}
