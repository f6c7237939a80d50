package workload

import (
	"context"
	"errors"
	"fmt"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
)

const (
	electionLimit = 20 * time.Second // time limit for Lock after a minority was killed
	refusalWait   = 3 * time.Second  // time limit for Lock after the majority was killed
)

var errExternal = errors.New("external servers cannot be killed, paused or configured")

// loss kills servers and does not restart them: t cannot be used afterwards.
func loss(ctx context.Context, t *target.Target, ttl time.Duration) (res results.Loss, err error) {
	if t.Fault == nil {
		return res, errExternal
	}
	res.Servers = len(t.URL.Hosts)
	res.Minority = (res.Servers - 1) / 2
	res.Majority = res.Minority + 1

	c, err := t.Dial(ctx, distlock.WithTTL(ttl))
	if err != nil {
		return res, err
	}
	defer c.Close()
	lock := func(name string, limit time.Duration) (*distlock.Lock, error) {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return c.Lock(ctx, name)
	}
	// This lock is held throughout. It is a violation if another client gets it.
	held, err := lock("loss-held", electionLimit)
	if err != nil {
		return res, fmt.Errorf("lock before the loss of a server: %w", err)
	}

	order, err := t.LeaderFirst(ctx)
	if err != nil {
		return res, err
	}
	if res.Minority > 0 {
		for _, addr := range order[:res.Minority] {
			if err := t.Fault(addr).Kill(ctx); err != nil {
				return res, err
			}
		}
		lk, err := lock("loss-minority", electionLimit)
		if err != nil {
			return res, fmt.Errorf("lock after the loss of a minority: %w", err)
		}
		if err := lk.Unlock(); err != nil {
			return res, fmt.Errorf("unlock after the loss of a minority: %w", err)
		}
		if res.Violations, err = rival(ctx, t, held); err != nil {
			return res, err
		}
	}

	if err := t.Fault(order[res.Minority]).Kill(ctx); err != nil {
		return res, err
	}
	start := time.Now()
	_, err = lock("loss-majority", refusalWait)
	res.Waited = time.Since(start)
	if res.Granted = err == nil; !res.Granted {
		res.Error = err.Error()
	}
	if ctx.Err() != nil { // the run was interrupted, so err says nothing about the servers
		return res, context.Cause(ctx)
	}
	return res, nil
}

// rival tries to acquire a held lock with another client, and reports a violation if it
// succeeds. Only ErrHeld shows that the servers still know the lock, so it repeats the attempt after
// other errors.
func rival(ctx context.Context, t *target.Target, held *distlock.Lock) (violations []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, electionLimit)
	defer cancel()
	c, err := t.Dial(ctx)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	for {
		lk, err := c.TryLock(ctx, held.Name())
		switch {
		case errors.Is(err, distlock.ErrHeld), held.Err() != nil:
			return nil, nil
		case err == nil:
			return []string{fmt.Sprintf("%s: two holders at once: token %d granted while token %d was held, after the loss of a server", held.Name(), lk.Token(), held.Token())}, nil
		case Sleep(ctx, results.PollInterval) != nil:
			return nil, fmt.Errorf("ask for a held lock after the loss of a server: %w", err)
		}
	}
}
