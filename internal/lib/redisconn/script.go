package redisconn

import (
	"context"
	"embed"
	"errors"
	"strings"

	"github.com/redis/go-redis/v9"
)

// ReplicaSource defines the Lua function onReplica, for scripts that can answer without a write.
//
//go:embed replica.lua
var ReplicaSource string

// LuaReader returns a function that joins files of the folder lua. A later one uses the functions of earlier ones.
func LuaReader(files embed.FS) func(names ...string) string {
	return func(names ...string) string {
		var source strings.Builder
		for _, name := range names {
			text, err := files.ReadFile("lua/" + name)
			if err != nil {
				panic(err)
			}
			source.Write(text)
		}
		return source.String()
	}
}

// A Script is a Lua script. Its text is sent only if the server does not know the script.
type Script struct{ *redis.Script }

// NewScript returns a script with this text. It sends no request.
func NewScript(src string) *Script { return &Script{redis.NewScript(src)} }

// Run is like redis.Script.Run, but also corrects the count of a Sends in args.
func (s *Script) Run(ctx context.Context, c redis.Scripter, keys []string, args ...any) Reply {
	r := ReplyTo(s.EvalSha(ctx, c, keys, args...))
	if unknown(r.Err) {
		forgetSend(args)
		r = ReplyTo(s.Eval(ctx, c, keys, args...))
	}
	return r
}

// A Call is one run of a script.
type Call struct {
	Script *Script
	Keys   []string
	Args   []any
}

// A Runner makes calls, and returns their replies in the same order.
type Runner func(context.Context, ...Call) []Reply

// RunAll makes all calls in one pipeline. If the server does not know some of the scripts,
// RunAll repeats their calls in a second pipeline, with the text of the scripts. If then is
// not nil, it can append commands to each pipeline.
func RunAll(ctx context.Context, c redis.Cmdable, calls []Call, then func(redis.Pipeliner)) []Reply {
	if len(calls) == 1 && then == nil { // go-redis opens extra connections for pipelines
		return []Reply{calls[0].Script.Run(ctx, c, calls[0].Keys, calls[0].Args...)}
	}
	replies := make([]Reply, len(calls))
	run := func(which []int, add func(redis.Pipeliner, Call) *redis.Cmd) {
		p := c.Pipeline()
		cmds := make([]*redis.Cmd, len(which))
		for j, i := range which {
			cmds[j] = add(p, calls[i])
		}
		if then != nil {
			then(p)
		}
		Exec(ctx, p)
		for j, i := range which {
			replies[i] = ReplyTo(cmds[j])
		}
	}
	all := make([]int, len(calls))
	for i := range all {
		all[i] = i
	}
	run(all, func(p redis.Pipeliner, k Call) *redis.Cmd { return k.Script.EvalSha(ctx, p, k.Keys, k.Args...) })
	var again []int
	for i, r := range replies {
		if unknown(r.Err) {
			forgetSend(calls[i].Args)
			again = append(again, i)
		}
	}
	if len(again) > 0 {
		run(again, func(p redis.Pipeliner, k Call) *redis.Cmd { return k.Script.Eval(ctx, p, k.Keys, k.Args...) })
	}
	return replies
}

// unknown reports whether err says that the server does not know a script.
func unknown(err error) bool {
	return err != nil && (errors.Is(err, redis.ErrNoScript) || redis.HasErrorPrefix(err, "NOSCRIPT"))
}
