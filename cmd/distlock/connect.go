package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	_ "example.com/distlock/etcdbackend"
	"example.com/distlock/internal/serverurl"
	_ "example.com/distlock/membackend"
	_ "example.com/distlock/pgbackend"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/redlockbackend"
	_ "example.com/distlock/zkbackend"
)

const (
	defaultTTL     = 30 * time.Second
	serverVariable = "DISTLOCK_SERVER"
	serverUsage    = "`URL` of the lock server, such as redis://host; see distlock help urls\n(default $" + serverVariable + ")"
)

// The commands report the server's errors themselves.
func init() { redis.SetLogger(silent{}) }

// silent drops the log of the Redis client.
type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}

// parseServer parses the value of -server, or DISTLOCK_SERVER without one. Its error matches
// ErrInvalid. Call it only once, since a file that the URL names may be a pipe.
func parseServer(flag string) (*serverurl.URL, error) {
	text := cmp.Or(strings.TrimSpace(flag), strings.TrimSpace(os.Getenv(serverVariable)))
	if text == "" {
		return nil, fmt.Errorf("%w: server URL: missing: set -server or %s", distlock.ErrInvalid, serverVariable)
	}
	u, err := serverurl.Parse(text)
	if err == nil && u.Scheme.Name == "memory" {
		err = errors.New("server URL: memory works only inside one process, so the command cannot use it")
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", distlock.ErrInvalid, err)
	}
	return u, nil
}

// answerTimeout limits the first call, so that a command reports a dead server and ends within 5 s.
const answerTimeout = 4 * time.Second

// explain adds to err, the result of the first call, what to change in the URL. It rewords an error that
// only says that ctx has reached answerTimeout.
func explain(ctx context.Context, u *serverurl.URL, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	if ctx.Err() == nil || !errors.Is(err, context.DeadlineExceeded) {
		return u.Explain(err, answerTimeout)
	}
	text := err.Error()
	onlyTimeout := strings.HasSuffix(text, ctx.Err().Error()) || strings.HasSuffix(text, context.Canceled.Error())
	if onlyTimeout && u.Scheme.Name != "redlock" { // whose error says which nodes are missing
		return u.Explain(fmt.Errorf("no answer from %v within %v", u, answerTimeout), answerTimeout)
	}
	return u.Explain(fmt.Errorf("no answer from %v within %v: %w", u, answerTimeout, err), answerTimeout)
}

// connectOperator opens a Client for the commands that hold no lock for long.
func connectOperator(ctx context.Context, u *serverurl.URL, opts ...distlock.Option) (client *distlock.Client, d driver.Driver, err error) {
	err = u.Open(ctx, func(opened driver.Driver) (err error) {
		d = opened
		if pg, ok := d.(postgresDriver); ok && u.Visitor {
			d = &postgresVisitor{postgresDriver: pg}
		}
		ttl := cmp.Or(u.TTL, defaultTTL)
		client, err = distlock.New(d, append(opts, distlock.WithTTL(ttl), distlock.WithLogger(slog.New(slog.DiscardHandler)))...)
		return err
	})
	return client, d, err
}

// closeSoon closes the Client of an operator. It does not wait long for silent servers.
func closeSoon(client *distlock.Client) {
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = client.Close() // a release that has failed was reported before
	}()
	select {
	case <-closed:
	case <-time.After(500 * time.Millisecond):
	}
}

// withoutOp removes the call and the lock's name from an error of a Client, for a call that the user
// has not asked for.
func withoutOp(err error) error {
	if e, ok := errors.AsType[*distlock.Error](err); ok {
		return e.Err
	}
	return err
}
