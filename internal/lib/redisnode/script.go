package redisnode

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	//go:embed replica.lua
	replicaSource string
	//go:embed extend.lua
	extendSource string
	//go:embed mark.lua
	markSource string

	// Extend renews a lock; see extend.lua.
	Extend = NewScript(replicaSource + TakeoverSource + extendSource)
	// Mark marks the name of a lock as done; see mark.lua.
	Mark = NewScript(replicaSource + markSource)

	// read is a script, since a Cluster client may send a plain GET to a replica. It returns 0
	// for a missing key, so that an empty reply does not look like one.
	read = NewScript(replicaSource + "return onReplica(KEYS[1]) or redis.call('GET', KEYS[1]) or 0")
)

// Read returns the content of a key that contains a Value, or the zero Value if the key does not
// exist.
func Read(ctx context.Context, c redis.Scripter, key string) (Value, error) {
	return read.Run(ctx, c, []string{key}).Content(key)
}

// ReadCall returns the call that Read makes.
func ReadCall(key string) Call { return Call{Script: read, Keys: []string{key}} }

// Content reads the reply to ReadCall(key).
func (r Reply) Content(key string) (Value, error) {
	text, ok := r.Value.(string)
	switch {
	case WrongType(r.Err):
		return Value{}, Conflict(key)
	case r.Err != nil:
		return Value{}, r.Err
	case r.Value == int64(0):
		return Value{}, nil
	case !ok:
		return Value{}, Unexpected(r.Value)
	}
	v, err := ParseValue(text)
	if err != nil {
		return Value{}, Conflict(key)
	}
	return v, nil
}

// PublishCommand returns the command that publishes a release. The channels of a Cluster are
// sharded.
func PublishCommand(cluster bool) string {
	if cluster {
		return "SPUBLISH"
	}
	return "PUBLISH"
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

	// Guarded says that the script enforces a Quarantine, and takes a replication ID as one more
	// argument; see Witness.
	Guarded bool
}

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
		exec(ctx, p)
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

// Sends is a script argument that counts how often the request is sent. go-redis repeats a
// request after a connection error. So the server may receive two copies, and the first copy
// may arrive after the second.
//
// The script receives the lifetime of a tombstone in milliseconds. A tombstone is a key that
// makes copies that arrive later ineffective. The lifetime is 0 if no other copy can arrive.
type Sends struct {
	TTL    time.Duration // of the lock
	Before bool          // a request of an earlier call may still reach the server

	written   atomic.Int32 // calls of MarshalBinary that write to a connection
	others    atomic.Int32 // its other calls
	forgotten atomic.Int32
	withdrawn atomic.Bool
}

// MarshalBinary returns the argument for the script. go-redis calls it for each copy. But hooks may
// call it too, and an AutoPipeliner does so to measure the request. Only the caller tells these apart:
// go-redis repeats requests below its hooks, and does not report that.
func (s *Sends) MarshalBinary() ([]byte, error) {
	var caller [1]uintptr
	if runtime.Callers(2, caller[:]); isWriter(caller[0]) {
		s.written.Add(1)
	} else {
		s.others.Add(1)
	}
	switch {
	case s.withdrawn.Load():
		return []byte("withdrawn"), nil
	case s.Doubt():
		return strconv.AppendInt(nil, min(s.TTL, maxLate).Milliseconds(), 10), nil
	}
	return noTombstone, nil
}

var noTombstone = []byte("0")

// writerPC saves isWriter from looking up the same function for each request.
var writerPC atomic.Uintptr

// isWriter reports whether pc is in the package with which go-redis writes to connections.
func isWriter(pc uintptr) bool {
	if pc == writerPC.Load() {
		return true
	}
	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	if !strings.HasPrefix(frame.Function, "github.com/redis/go-redis/v9/internal/proto.") {
		return false
	}
	writerPC.Store(pc)
	return true
}

// String is for hooks of go-redis that log commands. Reading the fields would be a data race.
func (s *Sends) String() string { return "sends" }

// Count returns how many copies were sent, without those of Forget. It must never be too low. So
// if the known writer has not called MarshalBinary, all calls count: a later go-redis may have another.
func (s *Sends) Count() int {
	return int(cmp.Or(s.written.Load(), s.others.Load()) - s.forgotten.Load())
}

// Forget subtracts a copy that the server has answered without making the call, as with NOSCRIPT.
// Earlier copies still count, since another server may have received them.
func (s *Sends) Forget() { s.forgotten.Add(1) }

// Withdraw makes the copies that go-redis sends from now on ineffective. A caller that does
// not wait for the reply calls it before it reads Count.
func (s *Sends) Withdraw() { s.withdrawn.Store(true) }

// maxLate is the maximum lifetime of a tombstone. If a copy is in the network when the script
// writes the tombstone, it arrives within this time, since TCP repeats a segment at least
// every 2 minutes.
//
// If a process or a proxy is suspended just before it sends a copy, the copy may arrive even
// later. It can then acquire a lock that nobody holds, and that expires after its TTL. This
// risk is accepted, so a tombstone does not live longer than the TTL either.
const maxLate = 3 * time.Minute

// Doubt reports whether the server may receive another copy, besides the one that it has
// answered.
func (s *Sends) Doubt() bool { return s.Before || s.Count() > 1 }

// forgetSend calls Forget for each Sends in args.
func forgetSend(args []any) {
	for _, a := range args {
		if s, ok := a.(*Sends); ok {
			s.Forget()
		}
	}
}
