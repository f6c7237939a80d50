package redisnode

import (
	"context"
	"embed"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisconn"
)

//go:embed lua
var luaFiles embed.FS

var (
	lua = redisconn.LuaReader(luaFiles)

	// Extend renews a lock.
	Extend = redisconn.NewScript(redisconn.ReplicaSource + TakeoverSource + lua("extend.lua"))
	// Mark marks the name of a lock as done.
	Mark = redisconn.NewScript(redisconn.ReplicaSource + lua("mark.lua"))
	// Forget removes a mark.
	Forget = redisconn.NewScript(redisconn.ReplicaSource + lua("forget.lua"))

	// read is a script, since a Cluster client may send a plain GET to a replica. It returns 0
	// for a missing key, so that an empty reply does not look like one.
	read = redisconn.NewScript(redisconn.ReplicaSource + "return onReplica(KEYS[1]) or redis.call('GET', KEYS[1]) or 0")
	// find is like read, but believes any server that has the key.
	find = redisconn.NewScript(redisconn.ReplicaSource + "return redis.call('GET', KEYS[1]) or onReplica(KEYS[1]) or 0")
)

// Read returns the content of a key that contains a Value, or the zero Value if the key does not
// exist.
func Read(ctx context.Context, c redis.Scripter, key string) (Value, error) {
	return Content(read.Run(ctx, c, []string{key}), key)
}

// ReadCall returns the call that Read makes.
func ReadCall(key string) redisconn.Call { return redisconn.Call{Script: read, Keys: []string{key}} }

// FindCall is like ReadCall, but only a missing key needs a primary that takes writes.
func FindCall(key string) redisconn.Call { return redisconn.Call{Script: find, Keys: []string{key}} }

// Content reads the reply to ReadCall(key) or FindCall(key).
func Content(r redisconn.Reply, key string) (Value, error) {
	text, ok := r.Value.(string)
	switch {
	case redisconn.WrongType(r.Err):
		return Value{}, Conflict(key)
	case r.Err != nil:
		return Value{}, r.Err
	case r.Value == int64(0):
		return Value{}, nil
	case !ok:
		return Value{}, redisconn.Unexpected(r.Value)
	}
	v, err := ParseValue(text)
	if err != nil {
		return Value{}, Conflict(key)
	}
	return v, nil
}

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
	case r.Value == int64(1):
		return true, nil
	}
	return false, redisconn.Unexpected(r.Value)
}
