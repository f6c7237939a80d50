package redisfence_test

import (
	"context"
	"errors"
	"testing"

	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/internal/test/redistest"
)

func TestSpoiledReplies(t *testing.T) {
	server := connect(t)
	s := newStore(t, server)
	f := redisfence.Fence{Prefix: s.prefix, Generation: fencetest.Ours.Generation}
	fencetest.SpoiledReplies(t, s, func(t *rapid.T, name string) (bool, error) {
		ctx := t.Context()
		hook := &spoiler{t: t, step: rapid.SampledFrom([]string{
			"watch", "evalsha", "eval", "get", "hello", "login", "pipeline", "none",
		}).Draw(t, "step")}
		o := &redis.Options{Addr: server.Options().Addr, ClientName: "test"} // the handshake sets the name in a pipeline
		if hook.step == "login" {
			o.Username, o.Password, hook.spoiled = "nobody", "wrong", true
		}
		c := redis.NewClient(o)
		defer c.Close()
		c.AddHook(redistest.Hook{Command: hook.command, Pipeline: hook.pipeline})
		err := c.Watch(ctx, func(tx *redis.Tx) error {
			err := f.Claim(ctx, tx, name, fencetest.Ours.Token)
			_, write := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Incr(ctx, s.balance).Err() })
			if (err == nil) != (write == nil) {
				t.Fatalf("Claim returned %v, and the write %v", err, write)
			}
			return err
		})
		if errors.Is(err, redis.Nil) {
			t.Fatalf("%v looks like a missing key of the caller", err)
		}
		return hook.spoiled, err
	})
}

// A spoiler spoils one step of a claim or of the handshake.
type spoiler struct {
	t       *rapid.T
	step    string
	spoiled bool
}

func (s *spoiler) pipeline(_ context.Context, _ []redis.Cmder, send func() error) error {
	if s.step != "pipeline" || s.spoiled {
		return send()
	}
	s.spoiled = true
	return fencetest.ErrInjected // the commands get no error
}

func (s *spoiler) command(_ context.Context, cmd redis.Cmder, send func() error) error {
	if s.step == "eval" && cmd.Name() == "evalsha" {
		return redis.ErrNoScript
	}
	if s.step != cmd.Name() {
		return send()
	}
	s.spoiled = true
	if rapid.Bool().Draw(s.t, "sent") {
		_ = send()
	}
	if s.step == "hello" { // go-redis can do without its reply
		return fencetest.ErrInjected
	}
	if err := rapid.SampledFrom([]error{nil, nil, fencetest.ErrInjected, redis.Nil}).Draw(s.t, "error"); err != nil {
		return err
	}
	switch cmd := cmd.(type) {
	case *redis.Cmd:
		cmd.SetVal(rapid.SampledFrom([]any{nil, "", "1", int64(0), int64(2), []any{}}).Draw(s.t, "reply"))
	case *redis.StatusCmd:
		cmd.SetVal(rapid.SampledFrom([]string{"", "O", "QUEUED"}).Draw(s.t, "reply"))
	case *redis.StringCmd:
		ours := fencetest.Ours.String()
		cmd.SetVal(rapid.SampledFrom([]string{fencetest.Earlier.String(), "", "OK", ours[:len(ours)-1], ours + "0"}).Draw(s.t, "reply"))
	}
	return nil
}

// A new connection would not watch the claim, so go-redis must not repeat the write on one.
func TestConnectionLostAfterTheClaim(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	err := c.Watch(ctx, func(tx *redis.Tx) error {
		must(t, redisfence.Fence{Prefix: s.prefix}.Claim(ctx, tx, "n", 1))
		must(t, c.Do(ctx, "client", "kill", "id", tx.ClientID(ctx).Val()).Err())
		_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Incr(ctx, s.balance).Err() })
		return err
	})
	if got := c.Get(ctx, s.balance); err == nil || !errors.Is(got.Err(), redis.Nil) {
		t.Errorf("the write returned %v and left %v, want an error and no key", err, got)
	}
}
