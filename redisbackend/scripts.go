package redisbackend

import (
	"cmp"
	"embed"
	"strconv"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redisbackend/internal/conn"
)

//go:embed lua
var luaFiles embed.FS

// The scripts keep to what Lua 5.1, Lua 5.4 and gopher-lua agree on, since servers that stand in for Redis have these.
var (
	lua = redisconn.LuaReader(luaFiles)

	library = redisnode.GuardSource + lua("guard.lua", "queue.lua", "refuse.lua", "lock.lua")
	sharing = redisconn.ReplicaSource + library + lua("sharers.lua")

	acquireScript = quickFirst("acquire", redisnode.LengthsSource+redisnode.QuickSource+lua("quick_acquire.lua"))
	releaseScript = quickFirst("release", lua("quick_release.lua"))
	waitersScript = redisconn.Mergeable(library+lua("waiters.lua"), "waiters")
	ownersScript  = redisconn.NewScript(lua("owners.lua"))

	sharedAcquireScript = redisconn.NewScript(sharing + lua("shared_acquire.lua"))
	sharedReleaseScript = redisconn.NewScript(sharing + lua("shared_release.lua"))
	sharedExtendScript  = redisconn.NewScript(sharing + redisnode.RenewalSource + lua("shared_extend.lua"))
	sharedReadScript    = redisconn.NewScript(sharing + lua("shared_read.lua"))
)

// quickFirst returns the script for a function of lock.lua. It creates the library only if the function quick, which is
// for the usual case, has no answer; see redisnode.QuickSource.
func quickFirst(function, quick string) *redisconn.Script {
	return redisconn.Mergeable(quick+`local full
local function either(KEYS, ARGV, merged)
  local reply = quick(KEYS, ARGV, merged)
  if reply then
    return reply
  end
  full = full or (function()
`+library+"return "+function+` end)()
  return full(KEYS, ARGV, merged)
end
`, "either")
}

// newCall returns a call with the keys of lock.lua, except those for copies, and no arguments yet.
func (l *lock) newCall(script *redisconn.Script) *conn.Call {
	c := new(struct { // one allocation
		conn.Call
		keys [9]string
		args [6]any
	})
	c.Script, c.Mergeable = script, !l.shared()
	c.Sends.TTL, c.Sends.Before = l.TTL, l.late
	c.Keys, c.Args = l.b.layout.AppendKeys(c.keys[:0], l.Name, l.Owner), c.args[:0]
	if l.b.guard.On() {
		c.Keys = append(c.Keys, l.b.guard.Record(l.Name))
	} else {
		c.Keys = c.Keys[:len(c.Keys)-1] // no leases
	}
	return &c.Call
}

func (l *lock) acquireCall(waiter string) *conn.Call {
	c, guard := l.newCall(acquireScript), l.b.guard
	c.Confirm, c.Keys = true, guard.AppendCopies(c.Keys, l.Name)
	unsubscribed := waiter != "" && l.b.conn.Unsubscribed()
	c.Args = guard.AppendTerms(append(c.Args, l.Owner, l.TTL.Milliseconds(), &c.Sends, l.Metadata, waiter, unsubscribed))
	if last := len(c.Args) - 1; c.Args[last] == false { // each argument costs the server two thirds of a command
		c.Args = c.Args[:last]
	}
	if l.shared() {
		c.Call = l.b.forSharers(sharedAcquireScript, l.Name, c.Call)
	}
	return c
}

func (l *lock) releaseCall() *conn.Call {
	c, guard := l.newCall(releaseScript), l.b.guard
	if l.foreign {
		c.Keys = guard.AppendAnyCopies(c.Keys, l.Name)
	} else {
		c.Keys = guard.AppendCopies(c.Keys, l.Name)
	}
	c.Args = guard.AppendTerms(append(c.Args, l.Owner, &c.Sends, l.b.conn.ShardedChannels()))
	if l.shared() {
		c.Call = l.b.forSharers(sharedReleaseScript, l.Name, c.Call)
	}
	return c
}

// extendCall returns the call that renews l. See redisnode.Guard.Extend.
func (l *lock) extendCall(ttl time.Duration, asksPolicy bool) redisconn.Call {
	if l.foreign {
		return l.b.guard.ExtendForeign(l.Name, l.Owner, ttl, asksPolicy)
	}
	return l.forKind(l.b.guard.Extend(l.Name, l.Owner, ttl, asksPolicy))
}

// forKind adapts a call of redisnode.ExtendScript if l is shared.
func (l *lock) forKind(extend redisconn.Call) redisconn.Call {
	if l.shared() {
		return l.b.forSharers(sharedExtendScript, l.Name, extend)
	}
	return extend
}

// A limitError is the limit of sharers that disagree with the caller.
type limitError int64

func (limitError) Error() string { return driver.ErrLimit.Error() }

// parseAcquire reads a reply of acquire in lock.lua. ahead is -1 unless the reply has it. If the reply has both a
// value and an error, too few replicas have confirmed it. Then neither a grant nor a rival's lock counts.
func (b *backend) parseAcquire(r redisconn.Reply) (number uint64, ahead int64, err error) {
	text, _ := r.Value.(string)
	list, _ := r.Value.([]any)
	switch q, takeover := b.guard.Refusal(list), parseTakeover(list); {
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
