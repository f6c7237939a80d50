package redisconn

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"
)

// A Reply is the answer to a Call. A nil Err is no proof of success: callers must match the Value.
type Reply struct {
	Value any
	Err   error
}

var (
	// ErrUnexpected reports a reply that the script never gives. The script may have run.
	ErrUnexpected = errors.New("unexpected reply")

	errEmpty = errors.New("the reply is empty or missing")
)

// Unexpected returns an ErrUnexpected that shows the start of the reply.
func Unexpected(reply any) error { return fmt.Errorf("%w %.100q", ErrUnexpected, fmt.Sprint(reply)) }

// Count reads a reply that is a number of things.
func (r Reply) Count() (int, error) {
	if r.Err != nil {
		return 0, r.Err
	}
	if n, ok := r.Value.(int64); ok && n >= 0 {
		return int(n), nil
	}
	return 0, Unexpected(r.Value)
}

// TimeLeft returns the duration for the milliseconds in a reply. It is between 0 and a century, so
// that sums cannot overflow: Redis accepts much longer expiries than a Duration can hold.
func TimeLeft(ms int64) time.Duration {
	const century = 100 * 365 * 24 * time.Hour
	return time.Duration(min(max(ms, 0), century.Milliseconds())) * time.Millisecond
}

// ReplyTo returns the reply to cmd. If go-redis has repeated a pipeline and then failed, cmd has
// both the error and the value of an earlier reply. That value means nothing.
func ReplyTo(cmd *redis.Cmd) Reply {
	v, err := cmd.Result()
	switch {
	case errors.Is(err, redis.Nil), err == nil && v == nil: // no script returns nil
		return Reply{Err: errEmpty}
	case err != nil:
		return Reply{Err: err}
	}
	return Reply{Value: v}
}

// Exec sends a pipeline. If it fails as a whole, Exec gives the error to the commands that have
// no reply. go-redis does not do that if a hook refuses the pipeline, or if the server refuses the
// handshake.
func Exec(ctx context.Context, p redis.Pipeliner) {
	cmds, err := p.Exec(ctx)
	if err == nil || slices.ContainsFunc(cmds, func(c redis.Cmder) bool { return errors.Is(err, c.Err()) }) {
		return // the error of one command says nothing about the others
	}
	for _, c := range cmds {
		if cmd, ok := c.(*redis.Cmd); ok && cmd.Err() == nil && cmd.Val() == nil {
			cmd.SetErr(err)
		}
	}
}
