package target

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
)

// AskEachServer returns an error unless each server accepts the credentials, and responds.
func (t *Target) AskEachServer(ctx context.Context) error {
	check := func(t *Target) error { return t.withDriver(ctx, func(d driver.Driver) error { return d.Check(ctx) }) }
	switch {
	case t.Backend == "redis", t.URL.Scheme.Opaque: // their URLs need not list the servers
		return check(t)
	case t.Backend == "redlock":
		nodes, err := OpenRaw[RedisNodes](ctx, t)
		if err != nil {
			return err
		}
		defer func() { _ = nodes.Close() }() // the result does not depend on it
		err = AllAtOnce(len(nodes.Client), func(i int) error {
			if err := nodes.Client[i].Ping(ctx).Err(); err != nil {
				return fmt.Errorf("%s: %w", t.URL.Hosts[i], err)
			}
			return nil
		})
		if err != nil {
			return err
		}
		return check(t)
	}
	return AllAtOnce(len(t.URL.Hosts), func(i int) error { return check(t.Member(i)) })
}

// Wipe removes the scope of t, if it has one. t is nil if its servers did not start.
func (t *Target) Wipe(ctx context.Context, limit time.Duration) error {
	if t == nil || t.URL == nil || t.URL.Scope == "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	return admin.Wipe(ctx, t.URL)
}

// AllAtOnce calls f for the numbers below n, and returns the error of the lowest one that fails.
func AllAtOnce(n int, f func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	return cmp.Or(errs...)
}
