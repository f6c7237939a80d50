package redlockbackend

import (
	_ "embed"
	"strconv"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// Keys on each node. b is the bucket of the name, a number below 1024:
//
//	<prefix>:version           string   "redlock 1"
//	<prefix>:{b}:lock:<name>   string   the lock; see redisnode.Value
//	<prefix>:{b}:clock         string   the largest number accepted in the bucket; no expiry
//	<prefix>:{b}:server        string   for Options.Quarantine; see quarantine.lua in redisnode
//	<prefix>:{b}:dead:<owner>  string   tombstone: the tries of the owner up to this one are over
//	<prefix>:{b}:done:<name>   string   a mark: the work of the lock is done; a copy of the lock
//	<prefix>:{b}:queue:<name>  string   the waiters; see queue.lua
//	<prefix>:{b}:hints         channel  wakes all waiters; the message is <owner>.<try>[*] <name>
//	<prefix>:{b}:inbox:<id>    channel  wakes a waiter of one client; the message is <owner> <name>
//	<prefix>:{b}:inbox:        channel  no messages; its subscribers are the clients with an inbox
//
// In the value of a lock key, the owner is <owner>.<try>, and the number is the one that this
// node has accepted, or 0. See docs/wire.md for the details and test vectors.

// wire is the value of the version key. A client refuses to work if the key has another
// value.
const wire = "redlock 1"

var (
	//go:embed queue.lua
	queueSource string
	//go:embed acquire.lua
	acquireSource string
	//go:embed accept.lua
	acceptSource string
	//go:embed release.lua
	releaseSource string
	//go:embed refill.lua
	refillSource string

	// Far ahead of the node's clock, acquireScript accepts only the counter + 1. With a tolerance relative
	// to the counter, repeated proposals could move the counter arbitrarily far.
	//
	// While a node has a subscriber without an inbox, such as a client of commit b419b02, releaseScript
	// wakes all waiters. It does not also wake the first one, which would then always win.
	acquireScript = redisconn.NewScript(redisnode.QuarantineSource + queueSource + acquireSource)
	acceptScript  = redisconn.NewScript(acceptSource)
	releaseScript = redisconn.NewScript(queueSource + releaseSource)
	refillScript  = redisconn.NewScript(refillSource)
)

// keys contains the names of the keys and the channel of one lock.
type keys struct{ lock, clock, dead, queue, hints, server string }

func (d *redlockDriver) keys(r driver.Request) keys {
	k := keys{
		lock: d.layout.Lock(r.Name), clock: d.layout.Clock(r.Name), dead: d.layout.Dead(r.Name, r.Owner),
		queue: d.layout.Queue(r.Name), hints: d.layout.Hints(r.Name),
	}
	if d.quarantine > 0 {
		k.server = d.layout.Server(redisnode.Bucket(r.Name))
	}
	return k
}

// inboxes returns what the names of all inboxes in the bucket of name begin with. It is also the
// channel by which release.lua counts the clients that have an inbox.
func (d *redlockDriver) inboxes(name string) string { return d.layout.Inbox(name, "") }

// wireOwner returns the owner as it appears in the value of a lock key.
func wireOwner(owner string, try uint64) string {
	return owner + "." + strconv.FormatUint(try, 10)
}
