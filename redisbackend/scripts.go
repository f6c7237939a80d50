package redisbackend

import (
	"cmp"
	"embed"
	"strconv"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
	"example.com/distlock/redisbackend/internal/conn"
)

//go:embed lua
var luaFiles embed.FS

// The scripts keep to what Lua 5.1, Lua 5.4 and gopher-lua agree on, since servers that stand in for Redis have these.
var (
	lua     = redisconn.LuaReader(luaFiles)
	library = redisnode.QuarantineSource + redisnode.TakeoverSource + lua("time.lua", "guard.lua", "queue.lua", "refuse.lua", "lock.lua")

	acquireScript = conn.Mergeable(library, "acquire")
	releaseScript = conn.Mergeable(library, "release")
	waitersScript = redisconn.NewScript(library + lua("waiters.lua"))
	ownersScript  = redisconn.NewScript(lua("owners.lua"))

	sharedAcquireScript = redisconn.NewScript(library + lua("sharers.lua", "shared_acquire.lua"))
	sharedReleaseScript = redisconn.NewScript(library + lua("sharers.lua", "shared_release.lua"))
	sharedExtendScript  = redisconn.NewScript(library + lua("sharers.lua", "shared_extend.lua"))
	sharedReadScript    = redisconn.NewScript(redisconn.ReplicaSource + lua("shared_read.lua"))
)

// newCall returns a call with the keys of lock.lua, and no arguments yet.
func (l *lock) newCall(script *redisconn.Script) *conn.Call {
	c := new(struct { // one allocation
		conn.Call
		keys [7]string
		args [7]any
	})
	c.Script, c.Mergeable = script, !l.shared()
	c.Sends.TTL, c.Sends.Before = l.TTL, l.late
	c.Keys, c.Args = l.b.layout.AppendKeys(c.keys[:0], l.Name, l.Owner), c.args[:0]
	if l.b.quarantine > 0 {
		c.Keys = append(c.Keys, l.b.layout.Server(redisnode.Bucket(l.Name)), l.b.layout.Leases(l.Name))
	}
	return &c.Call
}

func (l *lock) acquireCall(waiter string) *conn.Call {
	c := l.newCall(acquireScript)
	c.Confirm = true
	c.Args = append(c.Args, l.Owner, l.TTL.Milliseconds(), &c.Sends, l.Metadata, waiter)
	if unsubscribed := waiter != "" && l.b.conn.Unsubscribed(); unsubscribed || l.b.quarantine > 0 {
		c.Args = append(c.Args, l.b.quarantine.Milliseconds(), unsubscribed)
	}
	if l.shared() {
		c.Call = l.b.forSharers(sharedAcquireScript, l.Name, c.Call)
	}
	return c
}

func (l *lock) releaseCall() *conn.Call {
	c := l.newCall(releaseScript)
	c.Args = append(c.Args, l.Owner, &c.Sends, l.b.conn.ShardedChannels())
	if l.b.quarantine > 0 {
		c.Args = append(c.Args, l.b.quarantine.Milliseconds())
	}
	if l.shared() {
		c.Call = l.b.forSharers(sharedReleaseScript, l.Name, c.Call)
	}
	return c
}

func (l *lock) extendCall(ttl time.Duration) redisconn.Call {
	call := redisconn.Call{Script: redisnode.Extend, Keys: []string{l.key()}, Args: []any{l.Owner, ttl.Milliseconds()}}
	if l.b.quarantine > 0 {
		call.Keys, call.Args = append(call.Keys, l.b.layout.Leases(l.Name)), append(call.Args, l.b.quarantine.Milliseconds())
	}
	if l.shared() {
		return l.b.forSharers(sharedExtendScript, l.Name, call)
	}
	return call
}

// A limitError is the limit of sharers that disagree with the caller.
type limitError int64

func (limitError) Error() string { return driver.ErrLimit.Error() }

// parseAcquire reads a reply of acquire in lock.lua. ahead is -1 unless the reply has it. If the reply has both a
// value and an error, too few replicas have confirmed it. Then neither a grant nor a rival's lock counts.
func parseAcquire(r redisconn.Reply) (number uint64, ahead int64, err error) {
	text, _ := r.Value.(string)
	list, _ := r.Value.([]any)
	switch q, takeover := redisnode.ParseQuarantine(list), parseTakeover(list); {
	case text != "" && r.Err == nil:
		if number, err := strconv.ParseUint(text, 10, 64); err == nil && number > 0 {
			return number, -1, nil
		}
	case q != nil:
		return 0, -1, q
	case takeover != nil:
		return 0, -1, takeover
	case len(list) == 1 && list[0] == "dead" && r.Err == nil:
		return 0, -1, driver.ErrNotHeld
	case len(list) == 2 && list[0] == "limit":
		if limit, ok := list[1].(int64); ok {
			return 0, -1, limitError(limit)
		}
	case len(list) == 2 && list[0] == "conflict":
		if key, ok := list[1].(string); ok {
			return 0, -1, redisnode.Conflict(key)
		}
	case (len(list) == 3 || len(list) == 4) && list[0] == "held" && r.Err == nil:
		left, ok1 := list[1].(int64)
		metadata, ok2 := list[2].(string)
		ahead, ok3 := int64(-1), true
		if len(list) == 4 {
			ahead, ok3 = list[3].(int64)
		}
		if ok1 && ok2 && ok3 {
			return 0, ahead, &driver.HeldError{Remaining: redisconn.TimeLeft(left), Metadata: metadata}
		}
	}
	return 0, -1, cmp.Or(r.Err, redisconn.Unexpected(r.Value))
}

// confirmed returns nil if r says that the owner has the lock, and ErrNotHeld if it says that the
// owner does not.
func confirmed(r redisconn.Reply) error {
	owned, err := redisnode.Owned(r)
	if err == nil && !owned {
		return driver.ErrNotHeld
	}
	return err
}
