package testbed

import (
	"encoding/binary"
	"hash/adler32"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"testing"
)

// SlowZooKeeperSnapshot calls write, which must make a transaction, until the server has taken a snapshot.
// restart restarts the server as if that snapshot had begun before the first transaction, and were the latest.
// So the server replays its whole log over the nodes in it. It needs [Own] and [Process].
func (s *Server) SlowZooKeeperSnapshot(t testing.TB, write func()) (restart func()) {
	t.Helper()
	p, ok := s.inst.(*process)
	if !ok {
		t.Fatal("testbed: a slow snapshot needs the option Process")
	}
	prefix := filepath.Join(p.dir, "data", "version-2", "snapshot.") // then comes the zxid at its beginning
	except := func(known ...string) []string {
		files, err := filepath.Glob(prefix + "*")
		check(t, err)
		return slices.DeleteFunc(files, func(f string) bool { return slices.Contains(known, f) })
	}
	next := func() string {
		for known := except(); ; write() {
			if files := except(known...); len(files) > 0 {
				return files[0]
			}
		}
	}
	slow := next()
	next() // a server begins a snapshot only when the last one is complete
	return func() {
		t.Helper()
		s.Stop(t)
		for _, file := range except(slow) {
			check(t, os.Remove(file))
		}
		check(t, os.Rename(slow, prefix+"0"))
		s.Restart(t, true)
	}
}

// ZooKeeperCounters starts the servers with persistent nodes at these paths. The number says
// how many children a node has had, and so is the sequence number of the next one. No request can set it.
// The nodes and their parents are open to everybody. It implies [Process].
func ZooKeeperCounters(counters map[string]int32) Option {
	return func(o *options) { o.zkSnapshot = zooKeeperSnapshot(counters) }
}

// zooKeeperSnapshot returns a snapshot from before the first transaction, in the format of FileSnap.java.
func zooKeeperSnapshot(counters map[string]int32) string {
	nodes := map[string]int32{"/zookeeper": 0, "/zookeeper/quota": 0}
	for p := range counters {
		for ; p != "/"; p = path.Dir(p) {
			nodes[p] = counters[p]
		}
	}
	nodes[""] = 0 // the root

	var b []byte
	ints := func(values ...int32) {
		for _, v := range values {
			b = binary.BigEndian.AppendUint32(b, uint32(v))
		}
	}
	long := func(v int64) { b = binary.BigEndian.AppendUint64(b, uint64(v)) }
	text := func(s string) {
		ints(int32(len(s)))
		b = append(b, s...)
	}
	b = append(b, "ZKSN"...)
	ints(2)    // the version
	long(-1)   // the database
	ints(0, 0) // no sessions, and no ACLs

	for _, p := range slices.Sorted(maps.Keys(nodes)) { // parents first
		text(p)
		text("") // the data
		long(-1) // the open ACL
		for range 4 {
			long(1) // czxid, mzxid, ctime and mtime
		}
		ints(0, nodes[p], 0) // the versions of data, children and ACL
		long(0)              // no session owns it
		long(0)              // pzxid
	}
	text("/")
	long(int64(adler32.Checksum(b)))
	text("/")
	return string(b)
}
