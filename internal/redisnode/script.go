package redisnode

import (
	"embed"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
)

//go:embed lua
var luaFiles embed.FS

var (
	lua = redisconn.LuaReader(luaFiles)

	// LengthsSource defines the Lua constants of the default quarantine.
	LengthsSource = fmt.Sprintf("local defaultLength, overlap = %d, %d\n", quarantine.Default.Milliseconds(), quarantine.Overlap.Milliseconds())
	// QuickSource defines the checks for the grant of a free lock. Lua creates functions anew in each run of a script, which
	// costs as much as several commands. So that usual case comes before all other functions.
	QuickSource = lua("quick.lua")
	// CopiesSource defines the Lua functions that read the clock, and protect keys from eviction.
	CopiesSource = lua("time.lua", "copies.lua")
	// NodeSource also has those that check the quarantine.
	NodeSource = LengthsSource + CopiesSource + lua("quarantine.lua")
	// GuardSource also has those with which an old primary keeps expired locks closed.
	GuardSource = NodeSource + lua("leases.lua", "takeover.lua")
	// RenewalSource defines the part that all renewals have in common. It needs GuardSource.
	RenewalSource = lua("renewal.lua")

	library = redisconn.ReplicaSource + NodeSource

	// ExtendScript renews an exclusive lock.
	ExtendScript = redisconn.NewScript(library + lua("leases.lua", "renewal.lua", "extend.lua"))
	markScript   = redisconn.NewScript(library + lua("mark.lua"))
	forgetScript = redisconn.NewScript(library + lua("forget.lua"))
	// ReadScript reads a key. Content, Values and Exists read its reply.
	ReadScript = redisconn.Mergeable(library+lua("read.lua"), "read")
)

// Extend returns the call that renews an exclusive lock. If asksPolicy is true, pass its reply to Renewed.
func (g *Guard) Extend(name, owner string, ttl time.Duration, asksPolicy bool) redisconn.Call {
	return g.extend(name, owner, ttl, asksPolicy, g.AppendCopies)
}

// ExtendForeign is Extend for a lock of another client, which may have a copy that this client knows nothing of.
func (g *Guard) ExtendForeign(name, owner string, ttl time.Duration, asksPolicy bool) redisconn.Call {
	return g.extend(name, owner, ttl, asksPolicy, g.AppendAnyCopies)
}

// ByNumber stands for the owner of the exclusive lock with this number, in a call of ExtendScript.
func ByNumber(number uint64) string { return "#" + strconv.FormatUint(number, 10) }

func (g *Guard) extend(name, owner string, ttl time.Duration, asksPolicy bool, appendCopies func([]string, string) []string) redisconn.Call {
	t := g.traits.Load()
	call := redisconn.Call{Script: ExtendScript, Keys: []string{g.layout.Lock(name)}, Args: []any{owner, ttl.Milliseconds()}}
	if !t.off {
		call.Keys = appendCopies(call.Keys, name)
		call.Args = g.AppendTerms(append(call.Args, asksPolicy && !t.blind && !t.bare))
	}
	if g.Takeovers && !t.off && !t.blind {
		call.Keys = append(call.Keys, g.layout.Leases(name))
	}
	return call
}

// Mark returns the call that marks the name of a lock as done. Owned reads its reply.
func (g *Guard) Mark(name, owner string, keep time.Duration) redisconn.Call {
	keys := g.AppendCopies([]string{g.layout.Lock(name), g.layout.Done(name)}, name)
	return redisconn.Call{Script: markScript, Keys: keys, Args: []any{owner, keep.Milliseconds()}}
}

// Forget returns the call that removes the mark of an owner. Its reply is a count.
func (g *Guard) Forget(name, owner string) redisconn.Call {
	return redisconn.Call{Script: forgetScript, Keys: g.AppendAnyCopies([]string{g.layout.Done(name)}, name), Args: []any{owner}}
}

// Read returns a call that reads key, which is the lock or the mark of name. Content reads its reply.
func (g *Guard) Read(name, key string) redisconn.Call {
	return redisconn.Call{Script: ReadScript, Keys: g.AppendAnyCopies([]string{key}, name)}
}

// ReadMark is Read for a caller that runs the job unless it finds the mark. So the call fails if the mark may have been
// evicted. If anyServer is true, only a missing mark needs a primary that takes writes.
func (g *Guard) ReadMark(name string, anyServer bool) redisconn.Call {
	keys := g.AppendAnyCopies([]string{g.layout.Done(name)}, name)
	if len(keys) > 1 {
		keys = append(keys, g.Record(name))
	}
	return redisconn.Call{Script: ReadScript, Keys: keys, Args: []any{anyServer}}
}

// ErrMarksEvicted is the permanent error of ReadMark. It passes when somebody changes the server's setting.
var ErrMarksEvicted = errors.New("the server may have evicted the marks of finished jobs, so a job could run twice")

// Content returns the Value that a call of ReadScript has found in key, or the zero Value if the key does not exist.
func Content(r redisconn.Reply, key string) (Value, error) {
	v, err := parseRead(r)
	if errors.Is(err, errNoValue) {
		return Value{}, Conflict(key)
	}
	return v, err
}

// Values is Content for the calls of a list, which takes a key with foreign data for a missing one.
func Values(replies []redisconn.Reply) ([]Value, error) {
	values := make([]Value, len(replies))
	for i, r := range replies {
		var err error
		if values[i], err = parseRead(r); err != nil && !errors.Is(err, errNoValue) {
			return nil, err
		}
	}
	return values, nil
}

// Exists reports whether a call of ReadScript has found its key, with whatever content.
func Exists(r redisconn.Reply) (bool, error) {
	v, err := parseRead(r)
	if errors.Is(err, errNoValue) {
		return true, nil
	}
	return v.Owner != "", err
}

// parseRead reads a reply of ReadScript. The error is errNoValue for foreign data.
func parseRead(r redisconn.Reply) (Value, error) {
	switch {
	case redisconn.WrongType(r.Err):
		return Value{}, errNoValue
	case r.Err != nil:
		if _, policy, evicted := strings.Cut(r.Err.Error(), "EVICTED "); evicted {
			return Value{}, redisconn.Permanentf("%w: its maxmemory-policy is %.40s; set volatile-lru or noeviction, or accept the risk with quarantine=0", ErrMarksEvicted, policy)
		}
		return Value{}, r.Err
	}
	return ParseTimed(r.Value)
}

// ParseTimed decodes a pair of a key's content and its PTTL. It returns the zero Value if the key does not exist.
func ParseTimed(reply any) (Value, error) {
	const missing = -2 // the PTTL
	pair, _ := reply.([]any)
	if len(pair) != 2 {
		return Value{}, redisconn.Unexpected(reply)
	}
	text, isText := pair[0].(string)
	ms, isNumber := pair[1].(int64)
	switch {
	case !isText, !isNumber:
		return Value{}, redisconn.Unexpected(reply)
	case ms == missing && text == "":
		return Value{}, nil
	}
	v, err := ParseValue(text)
	if err == nil && ms >= 0 {
		v.Expires = time.Now().Add(redisconn.TimeLeft(ms))
	}
	return v, err
}

// needsCopy is the reply to a renewal that has succeeded on a server that may evict the lock; see renewal.lua.
const needsCopy = int64(2)

// Owned reads the reply of a script that returns 1 if the owner had the lock, and 0 if not. A key
// with foreign data of another type has no owner.
func Owned(r redisconn.Reply) (bool, error) {
	switch {
	case redisconn.WrongType(r.Err):
		return false, nil
	case r.Err != nil: // also with a Value, if too few replicas have confirmed it
		return false, r.Err
	case r.Value == int64(0):
		return false, nil
	case r.Value == int64(1), r.Value == needsCopy:
		return true, nil
	}
	return false, redisconn.Unexpected(r.Value)
}
