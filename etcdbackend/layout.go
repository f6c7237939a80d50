package etcdbackend

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/fnv"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/pathname"
	"example.com/distlock/internal/share"
)

// layoutVersion is the value of the version key. Change it if clients with the old layout
// and clients with the new one would not exclude each other.
const layoutVersion = "1"

// A layout builds the keys that docs/wire.md describes.
type layout struct{ prefix string }

func (l layout) version() string { return l.prefix + "version" }
func (l layout) locks() string   { return l.prefix + "lock/" }
func (l layout) marks() string   { return l.prefix + "done/" }

// dir is the prefix of all keys in the queue of a lock. It ends with a slash, so that the
// queue of "job" does not contain the keys of "job1".
func (l layout) dir(name string) string {
	return l.locks() + pathname.Escape(name) + "/"
}

// entry is the beginning of the keys that attempts with this lease put into dir. A
// number follows. Concurrent attempts have different keys, even if they share a lease. If
// two attempts shared a key, both could get the lock. That happens with concurrency.Mutex, which
// has one key per session.
func entry(dir string, lease clientv3.LeaseID) string { return fmt.Sprintf("%s%016x-", dir, lease) }

// readerPrefix follows the directory in the keys of readers; see reader.go. Readers overlook all keys that have it, so
// it is nothing that another program would choose.
const readerPrefix = "+reader+"

// leaseOf returns the lease with which an attempt has put key, or NoLease if key is not that of an attempt. The key
// may have moved to another lease since.
func (l layout) leaseOf(key string) clientv3.LeaseID {
	rest, ok := strings.CutPrefix(key, l.locks())
	_, base, _ := strings.Cut(rest, "/")
	base = strings.TrimPrefix(base, readerPrefix)
	var lease clientv3.LeaseID
	if _, err := fmt.Sscanf(base, "%x", &lease); !ok || err != nil || !strings.HasPrefix(base, entry("", lease)) {
		return clientv3.NoLease
	}
	return lease
}

// byAge is the order of a queue.
func byAge(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) }

// limitsOf returns the limit of holders that each contender has asked for.
func limitsOf(queue []*mvccpb.KeyValue) []int {
	limits := make([]int, len(queue))
	for i, kv := range queue {
		limits[i] = share.LimitOf(string(kv.Key[bytes.LastIndexByte(kv.Key, '/')+1:]))
	}
	return limits
}

// entryValue is the value of an attempt's key: the time of the attempt and the metadata.
// It is for people. Clients do not use it to decide who holds the lock.
func entryValue(at time.Time, metadata string) string {
	return at.UTC().Format(timeFormat) + " " + metadata
}

const timeFormat = "2006-01-02T15:04:05.000Z07:00"

// parseValue returns the time and the metadata from the value of an attempt's key. If the
// value does not begin with a time, because etcd's own recipe has written it, all of it is
// metadata.
func parseValue(value []byte) (at time.Time, metadata string) {
	first, rest, _ := strings.Cut(string(value), " ")
	at, err := time.Parse(time.RFC3339, first)
	if err != nil {
		return time.Time{}, string(value)
	}
	return at, rest
}

// abort is the abort key of a lease and a bucket of names. Writing it makes earlier
// acquire transactions for these names fail; see lock.put.
func (l layout) abort(lease clientv3.LeaseID, bucket int) string {
	return fmt.Sprintf("%sabort/%016x/%d", l.prefix, lease, bucket)
}

// done is the key that exists while the name is marked as done.
func (l layout) done(name string) string { return l.marks() + pathname.Escape(name) }

// markValue is the value of a mark: that of an attempt, and a line with the time when the mark
// expires and the Raft term in which its lease began.
func markValue(at time.Time, metadata string, keep time.Duration, term uint64) string {
	return entryValue(at, metadata) + expiryLine(at.Add(keep+time.Millisecond), term) // the format rounds down
}

func expiryLine(expires time.Time, term uint64) string {
	return fmt.Sprintf("\nexpires=%s term=%d", expires.UTC().Format(timeFormat), term)
}

// parseMark parses the last line of a mark's value. ok is false if the mark has no such line.
func parseMark(value []byte) (expires time.Time, term uint64, ok bool) {
	line := value[max(bytes.LastIndexByte(value, '\n'), 0):]
	rest, ok := strings.CutPrefix(string(line), "\nexpires=")
	at, digits, _ := strings.Cut(rest, " term=")
	term, err := strconv.ParseUint(digits, 10, 64)
	if !ok || err != nil {
		return time.Time{}, 0, false
	}
	expires, err = time.Parse(time.RFC3339, at)
	return expires, term, err == nil
}

// A hold is what the value of a detached key says; see hold.go.
type hold struct {
	entry   []byte    // the value before Detach
	expires time.Time // by the clock of the client that has granted the lease
	term    uint64    // the lease is from this Raft term or a later one
}

// holdValue returns the value of kv as a hold on a new lease. Its last line is that of a mark, followed by the lease.
// So no metadata can pass for that line.
func holdValue(kv *mvccpb.KeyValue, granted conn.Lease) string {
	h, _ := parseHold(kv)
	return string(h.entry) + expiryLine(granted.From.Add(granted.TTL), granted.MinTerm) + leaseField(int64(granted.ID))
}

func leaseField(id int64) string { return fmt.Sprintf(" lease=%016x", id) }

// parseHold reports whether a contender is a hold. If not, it sets only the field entry.
func parseHold(kv *mvccpb.KeyValue) (hold, bool) {
	if rest, ok := bytes.CutSuffix(kv.Value, []byte(leaseField(kv.Lease))); ok {
		if expires, term, ok := parseMark(rest); ok {
			return hold{rest[:bytes.LastIndexByte(rest, '\n')], expires, term}, true
		}
	}
	return hold{entry: kv.Value}, false
}

// parseEntry is parseValue for a contender, which may be a hold.
func parseEntry(kv *mvccpb.KeyValue) (at time.Time, metadata string) {
	h, _ := parseHold(kv)
	return parseValue(h.entry)
}

// buckets is the maximum number of abort keys of a lease. An abort key cannot be deleted
// before the lease ends, since a late transaction may arrive at any time. So one abort key
// for each name could be too many. The price: writing an abort key also makes transactions
// for other names of the bucket fail, and they must be sent again.
const buckets = 64

// bucketOf returns the bucket of a name: its 32-bit FNV-1a hash modulo buckets.
func bucketOf(name string) int {
	h := fnv.New32a()
	h.Write([]byte(name))
	return int(h.Sum32() % buckets)
}
