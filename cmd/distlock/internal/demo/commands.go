package demo

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// This file lets actors make locks of plain Redis commands. Most of these locks are flawed.

const compareAndDelete = `if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0`

// plainKey returns the key that commands call "lock".
func (s *stage) plainKey() string { return s.layout().Prefix + ":lock" }

// redis sends commands, which are separated by semicolons, and returns the last reply.
func (a *actor) redis(commands string) (reply string) {
	for command := range strings.SplitSeq(commands, ";") {
		var args []any
		for word := range strings.FieldsSeq(command) {
			switch word {
			case "lock":
				word = a.s.plainKey()
			case "compare-and-delete":
				word = compareAndDelete
			}
			args = append(args, word)
		}
		reply = a.must(request{Op: opRedis, Command: args}).Text
	}
	return reply
}

// send sends commands that must get the reply want, and shows what that means.
func (a *actor) send(commands, want, meaning string) {
	a.sendAnd("", commands, want, meaning)
}

// sendAnd is send for commands after which the actor holds the lock, or waits for it.
func (a *actor) sendAnd(then belief, commands, want, meaning string) {
	got := a.redis(commands)
	a.s.expect(got == want, "%s: the reply to %s is %s, not %s", a.name, commands, got, want)
	if then != "" {
		a.believe(then, reply{})
	}
	a.tell(kindRequest, "sends %s → %s (%s)", commands, got, meaning)
}

// retry repeats a SET NX every 50 ms until it succeeds, for at most 10 s.
func (a *actor) retry(command string) {
	a.sendAnd(waiting, command, "nil", "refused; retries every 50 ms")
	for start := time.Now(); a.redis(command) != "OK"; a.s.sleep(50 * time.Millisecond) {
		a.s.expect(time.Since(start) < 10*time.Second, "%s did not get the lock in 10 s", a.name)
	}
	a.believe(holding, reply{})
	a.tell(kindReply, "sends %s → OK (the key has expired; %s has the lock)", command, a.name)
}

func (p *process) command(ctx context.Context, args []any) (string, error) {
	reply, err := p.redis.Do(ctx, args...).Result()
	if errors.Is(err, redis.Nil) {
		return "nil", nil
	}
	return fmt.Sprint(reply), err
}
