package etcdbackend

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/share"
)

// keys chooses the keys of the attempts of one session. After an attempt has ended, another
// one gets its key. Until the next compaction, a server visits all deleted keys of a queue
// whenever it reads the queue. So with a new key for each attempt, a busy lock would
// become slower and slower. After some thousand cycles, it would cost the server 60 % more CPU time.
//
// A key is not used again if a request for it had no answer. The request may arrive late,
// and could delete the key of another attempt.
type keys struct {
	mu       sync.Mutex
	reserved map[string]bool
	leases   map[string][]clientv3.LeaseID // to which a Detach may have moved reserved keys
	first    int                           // keys with lower numbers are not used any more
	last     int                           // highest number so far
	revision int64                         // highest revision in a reply to a request that could put a key
}

// reserve returns a key that begins with prefix, shows the limit, and that no other attempt has.
func (k *keys) reserve(prefix string, limit int) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	// The steps grow, or each of many readers would try the keys of all the others. Random ones leave no number out.
	for n := k.first; ; n += 1 + rand.N(1+(n-k.first)/8) {
		key := share.Tag(prefix+strconv.Itoa(n), limit)
		if k.reserved[key] {
			continue
		}
		if k.reserved == nil {
			k.reserved = map[string]bool{}
		}
		k.reserved[key] = true
		k.last = max(k.last, n)
		return key
	}
}

// all returns the reserved keys.
func (k *keys) all() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Keys(k.reserved))
}

func (k *keys) isReserved(key string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.reserved[key]
}

// addLease records that key may move to a lease, until the key is freed.
func (k *keys) addLease(key string, id clientv3.LeaseID) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.reserved[key] { // an Unlock has come first
		return
	}
	if k.leases == nil {
		k.leases = map[string][]clientv3.LeaseID{}
	}
	k.leases[key] = append(k.leases[key], id)
}

// addedLeases returns the leases from addLease.
func (k *keys) addedLeases() []clientv3.LeaseID {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Concat(slices.Collect(maps.Values(k.leases))...)
}

// observe records the revision in the reply to a request that could put a key.
func (k *keys) observe(revision int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.revision = max(k.revision, revision)
}

// latest returns the highest revision that was observed. Earlier attempts with a key that
// is used again have put it at this revision or before.
func (k *keys) latest() int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.revision
}

// free ends the reservation of key. If reusable is false, no attempt gets the key again.
func (k *keys) free(key string, reusable bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.reserved, key)
	delete(k.leases, key)
	if !reusable {
		k.first = k.last + 1
	}
}
