package redisconn

import (
	"context"
	"embed"
	"errors"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

//go:embed replica.lua
var replicaFile string

// ReplicaSource defines the Lua function onReplica, for scripts that can answer without a write.
var ReplicaSource = withoutComments(replicaFile)

// LuaReader returns a function that joins files of the folder lua. Each file lists at its top what it needs before it.
func LuaReader(files embed.FS) func(names ...string) string {
	return func(names ...string) string {
		var source strings.Builder
		for _, name := range names {
			text, err := files.ReadFile("lua/" + name)
			if err != nil {
				panic(err)
			}
			source.WriteString(withoutComments(string(text)))
		}
		return source.String()
	}
}

// withoutComments removes the lines of a Lua file that have only a comment, so that explanations cost no traffic. It does
// not parse Lua. So it keeps a comment that follows code, and the file must have no comment or string in long brackets.
func withoutComments(file string) string {
	var code strings.Builder
	for line := range strings.Lines(file) {
		if !strings.HasPrefix(strings.TrimSpace(line), "--") {
			code.WriteString(line)
		}
	}
	return code.String()
}

// A Script is a Lua script. Its text is sent only if the server does not know the script.
type Script struct {
	*redis.Script
	Source string
}

// NewScript returns a script with this text. It sends no request.
func NewScript(src string) *Script { return &Script{redis.NewScript(src), src} }

// Run is like redis.Script.Run, but also corrects the count of a Sends in args.
func (s *Script) Run(ctx context.Context, c redis.Cmdable, keys []string, args ...any) (r Reply) {
	SkipClosed(c, func() error {
		r = ReplyTo(s.EvalSha(ctx, c, keys, args...))
		return r.Err
	})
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

	Mergeable bool // a Merger may let it share a run of its script, which is from Mergeable
}

// A Runner makes calls, and returns their replies in the same order.
type Runner func(context.Context, ...Call) []Reply

// RunAll makes all calls in one pipeline. If the server does not know some of the scripts,
// RunAll repeats their calls in a second pipeline, with the text of the scripts.
//
// If then is not nil, it appends commands to each pipeline, and returns the one whose reply goes into extra.
func RunAll(ctx context.Context, c redis.Cmdable, calls []Call, then func(redis.Pipeliner) *redis.Cmd) (replies, extra []Reply) {
	if len(calls) == 1 && then == nil { // go-redis opens extra connections for pipelines
		return []Reply{calls[0].Script.Run(ctx, c, calls[0].Keys, calls[0].Args...)}, nil
	}
	SkipClosed(c, func() error {
		replies, extra = runPipeline(ctx, c, calls, then)
		if slices.ContainsFunc(replies, func(r Reply) bool { return !Disconnected(r.Err) }) || len(replies) == 0 {
			return nil // a call that has a reply must not be repeated for the sake of the others
		}
		return replies[0].Err
	})
	return replies, extra
}

func runPipeline(ctx context.Context, c redis.Cmdable, calls []Call, then func(redis.Pipeliner) *redis.Cmd) (replies, extra []Reply) {
	cmds, p := make([]*redis.Cmd, 0, len(calls)+1), c.Pipeline()
	exec := func() {
		if then != nil {
			cmds = append(cmds, then(p))
		}
		Exec(ctx, p)
	}
	for _, call := range calls {
		cmds = append(cmds, call.Script.EvalSha(ctx, p, call.Keys, call.Args...))
	}
	exec()
	for i, call := range calls {
		if unknown(cmds[i].Err()) {
			forgetSend(call.Args)
			cmds[i] = call.Script.Eval(ctx, p, call.Keys, call.Args...)
		}
	}
	if p.Len() > 0 {
		exec()
	}
	replies = make([]Reply, len(cmds))
	for i, cmd := range cmds {
		replies[i] = ReplyTo(cmd)
	}
	return slices.Clip(replies[:len(calls)]), replies[len(calls):]
}

// unknown reports whether err says that the server does not know a script.
func unknown(err error) bool {
	return err != nil && (errors.Is(err, redis.ErrNoScript) || redis.HasErrorPrefix(err, "NOSCRIPT"))
}
