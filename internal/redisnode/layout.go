package redisnode

import (
	"errors"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisconn"
)

// A lock is a string, not a hash, list or stream. One command writes it with its expiry, so the key never
// exists without one. Scripts recognize foreign data by its type or format.
//
// The names of a bucket share a counter, since a counter for each name would stay for ever.

// Buckets is the number of buckets for the names of locks. It is part of the wire version:
// clients with different numbers would not exclude each other.
const Buckets = 1024

// MaxPrefix is the maximum length of a prefix in bytes.
const MaxPrefix = 64

// Layout returns the names of keys and channels. All keys and channels of one lock have the
// same hash tag, the bucket of the lock's name, so they share a slot in a Redis Cluster. The
// hash tag is the text in the first pair of braces. A prefix contains no braces, so these are
// always the braces around the bucket, even if the name contains braces.
type Layout struct {
	Prefix  string
	Visitor bool // Probe does not set the prefix up
	Trial   bool // see serverurl.URL.Trial
}

// Check returns an error if the prefix is invalid.
func (l Layout) Check() error {
	switch {
	case l.Prefix == "":
		return errors.New("must not be empty")
	case len(l.Prefix) > MaxPrefix:
		return fmt.Errorf("has %d bytes; at most %d are allowed", len(l.Prefix), MaxPrefix)
	case !utf8.ValidString(l.Prefix):
		return errors.New("is not valid UTF-8")
	case strings.ContainsAny(l.Prefix, "{}"):
		return errors.New("must not contain braces: they would change the slots of the keys")
	}
	return nil
}

// Bucket returns the bucket of a name: its 32-bit FNV-1a hash modulo Buckets.
func Bucket(name string) int {
	h := fnv.New32a()
	h.Write([]byte(name))
	return int(h.Sum32() % Buckets)
}

// key returns a key in the bucket of name.
func (l Layout) key(name, kind, id string) string { return l.keyIn(Bucket(name), kind, id) }

func (l Layout) keyIn(bucket int, kind, id string) string {
	var digits [4]byte // saves an allocation
	return l.Prefix + ":{" + string(strconv.AppendInt(digits[:0], int64(bucket), 10)) + "}:" + kind + id
}

// Lock returns the lock key, which contains a Value.
func (l Layout) Lock(name string) string { return l.key(name, "lock:", name) }

// Clock returns the clock key, which contains the last number of a lock in the bucket.
func (l Layout) Clock(name string) string { return l.key(name, "clock", "") }

// History returns the record that says from when the server may grant locks; see Guard.
func (l Layout) History(bucket int) string { return l.keyIn(bucket, "history", "") }

// Claim returns the key with which a client claims the sweep of the primary whose first bucket this is.
func (l Layout) Claim(bucket int) string { return l.keyIn(bucket, "claim", "") }

// Copies returns the hash with the copies of keys that the server may evict.
func (l Layout) Copies(bucket int) string { return l.keyIn(bucket, "copies", "") }

// Due returns the key that has the times at which these copies expire.
func (l Layout) Due(bucket int) string { return l.keyIn(bucket, "due", "") }

// Dead returns the key of the owner's tombstone. While the key exists, late requests of the
// owner cannot acquire the lock.
func (l Layout) Dead(name, owner string) string { return l.key(name, "dead:", owner) }

// Done returns the key that exists while the name is marked as done. It contains a Value.
func (l Layout) Done(name string) string { return l.key(name, "done:", name) }

// Queue returns the key that has the order of a lock's waiters.
func (l Layout) Queue(name string) string { return l.key(name, "queue:", name) }

// Places returns the key that has the details of a lock's waiters.
func (l Layout) Places(name string) string { return l.key(name, "places:", name) }

// Sharers returns the key that has a Value for each holder of a shared lock.
func (l Layout) Sharers(name string) string { return l.key(name, "sharers:", name) }

// Expiries returns the key that has the times at which these holders expire.
func (l Layout) Expiries(name string) string { return l.key(name, "expiries:", name) }

// Leases returns the key that records a lock's holders beyond their expiry; see takeover.lua.
func (l Layout) Leases(name string) string { return l.key(name, "leases:", name) }

// AppendKeys appends the results of Places, Queue, Lock, Clock, Dead and Leases to keys. They share one
// allocation.
func (l Layout) AppendKeys(keys []string, name, owner string) []string {
	var buffer [512]byte
	var ends [6]int
	text := append(append(buffer[:0], l.Prefix...), ":{"...)
	text = append(strconv.AppendInt(text, int64(Bucket(name)), 10), "}:"...)
	bucket := text
	text = text[len(text):]
	for i, key := range [...][2]string{{"places:", name}, {"queue:", name}, {"lock:", name}, {"clock", ""}, {"dead:", owner}, {"leases:", name}} {
		text = append(append(append(text, bucket...), key[0]...), key[1]...)
		ends[i] = len(text)
	}
	all, start := string(text), 0
	for _, end := range ends {
		keys, start = append(keys, all[start:end]), end
	}
	return keys
}

// Inbox returns the channel that notifies a client's waiters for the locks in the bucket.
func (l Layout) Inbox(name, client string) string { return l.key(name, "inbox:", client) }

// Hints returns the channel on which Redlock announces releases of the locks in the bucket.
func (l Layout) Hints(name string) string { return l.key(name, "hints", "") }

// Version returns the key that contains the backend and the wire version of the prefix.
func (l Layout) Version() string { return l.Prefix + ":version" }

// Lasting returns all keys that never expire.
func (l Layout) Lasting() []string {
	keys := []string{l.Version()}
	for bucket := range Buckets {
		keys = append(keys, l.keyIn(bucket, "clock", ""), l.History(bucket), l.Copies(bucket), l.Due(bucket))
		keys = append(keys, l.keyIn(bucket, "server", "")) // releases before 0.6.0 may have left it
	}
	return keys
}

// Probe returns a key that exists only during probe.lua, in the slot of the version key. It is also the
// name of a channel without subscribers.
func (l Layout) Probe() string { return l.Prefix + ":{" + l.Version() + "}:probe" }

// A Value is the content of a lock key:
//
//	dl1 <owner> <number> <since> <ttl> <metadata>
//
// "dl1" is the version of the format. One space separates the fields. Only the metadata may
// contain spaces. since is the server's time when it granted the lock, in milliseconds since
// 1970. ttl is in milliseconds.
type Value struct {
	Owner    string
	Number   uint64
	Since    time.Time
	TTL      time.Duration
	Metadata string

	Expires time.Time // of the key, by the local clock; zero if it is unknown, or the key does not expire
}

const valueTag = "dl1"

// Info returns the description of the holder that a driver.Inspector needs.
func (v Value) Info() driver.Info {
	return driver.Info{Number: v.Number, Metadata: v.Metadata, Requested: v.Since, Expires: v.Expires}
}

// String encodes v.
func (v Value) String() string {
	return fmt.Sprintf("%s %s %d %d %d %s", valueTag, v.Owner, v.Number, v.Since.UnixMilli(), v.TTL.Milliseconds(), v.Metadata)
}

// ParseValue decodes the content of a lock key. It returns an error if the key contains
// foreign data. It accepts nothing that the scripts refuse.
func ParseValue(s string) (Value, error) {
	f := strings.SplitN(s, " ", 6)
	if len(f) != 6 || f[0] != valueTag || f[1] == "" || strings.ContainsAny(f[1], "\t\n\v\f\r") {
		return Value{}, errNoValue
	}
	n, err1 := ParseNumber(f[2])
	since, err2 := strconv.ParseUint(f[3], 10, 63)
	ttl, err3 := strconv.ParseUint(f[4], 10, 43) // more would overflow a Duration
	if err1 != nil || err2 != nil || err3 != nil {
		return Value{}, errNoValue
	}
	return Value{Owner: f[1], Number: n, Since: time.UnixMilli(int64(since)), TTL: time.Duration(ttl) * time.Millisecond, Metadata: f[5]}, nil
}

var errNoValue = errors.New("not a lock value")

// ParseNumber decodes the number of a lock, which must fit into a fencing token.
func ParseNumber(s string) (uint64, error) { return strconv.ParseUint(s, 10, 58) }

// Conflict returns the error for a key that contains foreign data.
func Conflict(key string) error {
	return redisconn.Permanentf("key %.1024q holds data that distlock did not write; use another Prefix or remove the key", key)
}
