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
type Script struct {
	*redis.Script
	byHash, byText []any // the first words of its two commands; go-redis would allocate them for each call
}

// NewScript returns a script with this text. It sends no request.
func NewScript(src string) *Script {
	s := redis.NewScript(src)
	return &Script{Script: s, byHash: []any{"evalsha", s.Hash()}, byText: []any{"eval", src}}
}

// A Sender is a client or a pipeline of go-redis.
type Sender interface {
	Process(context.Context, redis.Cmder) error
}

// Run is like redis.Script.Run, but also corrects the count of a Sends in args.
func (s *Script) Run(ctx context.Context, c Sender, keys []string, args ...any) Reply {
	r := ReplyTo(send(ctx, c, s.byHash, keys, args))
	if unknown(r.Err) {
		forgetSend(args)
		r = ReplyTo(send(ctx, c, s.byText, keys, args))
	}
	return r
}

// send passes one of the two commands of a script to c.
func send(ctx context.Context, c Sender, script []any, keys []string, args []any) *redis.Cmd {
	const firstKey = 3
	words := append(make([]any, 0, firstKey+len(keys)+len(args)), script[0], script[1], len(keys))
	for _, key := range keys {
		words = append(words, key)
	}
	cmd := redis.NewCmd(ctx, append(words, args...)...)
	if len(keys) > 0 {
		cmd.SetFirstKeyPos(firstKey) // a ClusterClient chooses the shard by it
	}
	_ = c.Process(ctx, cmd) // cmd has the error
	return cmd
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
func RunAll(ctx context.Context, c redis.UniversalClient, calls []Call, then func(redis.Pipeliner)) []Reply {
	if len(calls) == 1 && then == nil { // go-redis opens extra connections for pipelines
		return []Reply{calls[0].Script.Run(ctx, c, calls[0].Keys, calls[0].Args...)}
	}
	cmds, p := make([]*redis.Cmd, len(calls)), c.Pipeline()
	exec := func() {
		if then != nil {
			then(p)
		}
		Exec(ctx, p)
	}
	for i, call := range calls {
		cmds[i] = send(ctx, p, call.Script.byHash, call.Keys, call.Args)
	}
	exec()
	for i, call := range calls {
		if unknown(cmds[i].Err()) {
			forgetSend(call.Args)
			cmds[i] = send(ctx, p, call.Script.byText, call.Keys, call.Args)
		}
	}
	if p.Len() > 0 {
		exec()
	}
	replies := make([]Reply, len(calls))
	for i, cmd := range cmds {
		replies[i] = ReplyTo(cmd)
	}
	return replies
}

// unknown reports whether err says that the server does not know a script.
func unknown(err error) bool {
	return err != nil && (errors.Is(err, redis.ErrNoScript) || redis.HasErrorPrefix(err, "NOSCRIPT"))
}
