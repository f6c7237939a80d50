package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"example.com/distlock"
	"example.com/distlock/bench/internal/format"
	"example.com/distlock/bench/internal/results"
	"example.com/distlock/bench/internal/target"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/serverurl"
)

// This file is about servers that the run has not started.

const (
	checkLimit = 3500 * time.Millisecond // with the cleanup, an error takes less than 5 s
	wipeLimit  = 2 * time.Minute         // on Redis, it searches the whole database
)

// subjectsFor returns a subject for each URL. It does not connect.
func subjectsFor(urls []string) (subjects []*subject, err error) {
	columns := map[string]int{}
	for i, text := range urls {
		u, err := serverurl.Parse(text)
		if err != nil && len(urls) > 1 {
			err = fmt.Errorf("server %d of %d: %w", i+1, len(urls), err)
		}
		if err != nil {
			return nil, err
		}
		u.Scope = admin.NewScope("bench")
		t := target.New(u)
		s := newSubject(t.Backend)
		s.Target, s.res.Title, s.res.URL = t, results.Title(u.Scheme.Name), shown(u)
		why := errExternal.Error()
		s.res.Killed.Skipped, s.res.Silent.Skipped, s.res.Failover.Skipped, s.res.Loss.Skipped = why, why, why, why
		s.res.Restart.Skipped, s.res.Quarantined.Skipped, s.res.Plain.Forgotten.Skipped = why, why, why
		columns[s.res.Title]++
		subjects = append(subjects, s)
	}
	for i, s := range subjects {
		if columns[s.res.Title] > 1 {
			s.res.Title += fmt.Sprintf(" #%d", i+1)
		}
	}
	return subjects, nil
}

// shown returns u without secrets, but with the parameters that change the figures most.
func shown(u *serverurl.URL) string {
	text, separator := u.String(), "?"
	for _, name := range []string{"quarantine", "replica_ack", "node_timeout", "pool_size"} {
		if value := u.Param(name); value != "" {
			text, separator = text+separator+name+"="+value, "&"
		}
	}
	return serverurl.CutPassword(text)
}

// A checkError is the error of Run for servers that cannot be used.
type checkError struct {
	url, scope string
	err        error
}

func (e checkError) Unwrap() []error { return []error{e.err, results.ErrIncomplete} }

func (e checkError) Error() string {
	return format.Printable(e.url + ": " + admin.WithoutScope(e.err.Error(), e.scope))
}

// checkServers returns an error unless all subjects can be measured. Before that, it removes what
// the checks have written.
func (r *runner) checkServers(ctx context.Context) error {
	failed := make([]bool, len(r.subjects))
	err := target.AllAtOnce(len(r.subjects), func(i int) error {
		s := r.subjects[i]
		if s.URL == nil { // in memory
			return nil
		}
		s.URL.OnWarning(func(err error) { r.progress.say("%s: %v", s.res.Label(), err) })
		err := check(ctx, s.Target, r.cfg)
		if failed[i] = err != nil; failed[i] {
			return checkError{s.res.URL, s.URL.Scope, s.URL.Explain(err, checkLimit)}
		}
		if err := r.checkConnections(ctx, s); err != nil {
			return checkError{s.res.URL, s.URL.Scope, err}
		}
		return nil
	})
	if err == nil {
		return nil
	}
	_ = target.AllAtOnce(len(r.subjects), func(i int) error { // err says more
		limit := wipeLimit
		if failed[i] && ctx.Err() == nil {
			limit = 300 * time.Millisecond // it has probably written nothing, and may never answer
		}
		return r.subjects[i].Wipe(ctx, limit)
	})
	if ctx.Err() != nil {
		return results.ErrInterrupted
	}
	return err
}

// check returns an error unless all servers of t respond, and grant locks as cfg needs them.
func check(ctx context.Context, t *target.Target, cfg Config) error {
	if t.URL == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	first := dialHosts
	if t.URL.Scheme.Opaque {
		first = func(ctx context.Context, t *target.Target) error { return t.Describe(ctx) }
	}
	if err := first(ctx, t); err != nil {
		return err
	}
	ttl := cfg.TTL
	if cfg.runs("crash") || cfg.runs("partition") {
		ttl = min(ttl, cfg.CrashTTL)
	}
	c, err := t.Dial(ctx, distlock.WithTTL(t.Limit(ttl)), distlock.WithReleaseTimeout(checkLimit/8))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := t.AskEachServer(ctx); err != nil {
		return err
	}
	if results.OnRedis(t.Backend) {
		_, err := pauseLeft(ctx, c, "responding") // prepare waits for it
		return err
	}
	return lockOnce(ctx, c)
}

// dialHosts returns an error unless all hosts of t accept a connection. The client libraries would try again until
// the time is over, and some lose the cause.
func dialHosts(ctx context.Context, t *target.Target) error {
	return target.AllAtOnce(len(t.URL.Hosts), func(i int) error {
		c, err := new(net.Dialer).DialContext(ctx, t.URL.Network(), t.URL.Hosts[i])
		if err != nil {
			return err
		}
		return c.Close()
	})
}

// pauseLeft takes and releases a free lock. If a quarantine prevents that, it returns the rest of the pause.
func pauseLeft(ctx context.Context, c *distlock.Client, name string) (time.Duration, error) {
	for {
		lk, err := c.TryLock(ctx, name)
		if err == nil {
			return 0, lk.Unlock()
		}
		if pause, ok := errors.AsType[*quarantine.Error](err); ok {
			return pause.Left, nil
		}
		// As in Lock, a slow server gets another try.
		if !errors.Is(err, distlock.ErrUnavailable) && !errors.Is(err, distlock.ErrHeld) || Sleep(ctx, results.PollInterval) != nil {
			return 0, err
		}
	}
}

// awaitQuarantine returns when Redis servers grant locks under the run's new prefix. It tries many names, since each
// shard of a Cluster has its own pause.
func (r *runner) awaitQuarantine(ctx context.Context, s *subject) error {
	if !results.OnRedis(s.Backend) {
		return nil
	}
	c, err := s.Dial(ctx)
	if err != nil {
		return err
	}
	defer c.Close()
	for _, name := range Numbered("first", 64) {
		callCtx, cancel := context.WithTimeout(ctx, r.callLimit)
		left, err := pauseLeft(callCtx, c, name)
		cancel()
		if left > time.Second {
			r.progress.say("%s: waiting %v for the end of the quarantine of the run's new prefix", s.res.Label(), left.Round(time.Second))
		}
		if err := cmp.Or(err, Sleep(ctx, left)); err != nil {
			return err
		}
	}
	return nil
}

// cleanUp removes what the run has written on external servers, even if ctx has ended.
func (r *runner) cleanUp(ctx context.Context) {
	var wg sync.WaitGroup
	for _, s := range r.subjects {
		wg.Go(func() {
			switch err := s.Wipe(ctx, wipeLimit); {
			case errors.Is(err, admin.ErrRestExpires):
				r.progress.say("%s: cleanup: %v", s.res.Label(), err)
			case err != nil:
				s.res.Leftovers = fmt.Sprintf("what the run has written under %s, inside the prefix, was not removed: %v", s.URL.Scope, err)
			}
		})
	}
	wg.Wait()
}
