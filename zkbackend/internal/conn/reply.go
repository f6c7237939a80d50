package conn

import (
	"encoding/binary"

	"github.com/go-zookeeper/zk"
)

// This file checks replies before package zk decodes them. That package trusts the server.
// If a reply is short, it fills in bytes of an earlier one, or panics in its own goroutine.

// Operations of ZooKeeper's protocol.
const (
	opCloseSession    = -11
	opError           = -1 // each result of a transaction that has failed
	opNotification    = 0
	opCreate          = 1
	opDelete          = 2
	opGetData         = 4
	opSetData         = 5
	opGetACL          = 6
	opPing            = 11
	opGetChildren2    = 12
	opCheck           = 13
	opMulti           = 14
	opCreate2         = 15 // the result of a transaction for a new container
	opCreateContainer = 19
	opAuth            = 100
	opSetWatches      = 101
)

const statSize = 68 // bytes

// A reply is the unread part of a packet from the server.
type reply struct {
	rest []byte
	bad  bool // a field was missing or impossible
}

// answers reads the body of a reply that reports success. It reports whether the body has
// exactly the fields that the operation returns, and whether they agree with each other.
func (r *reply) answers(op int32) bool {
	switch op {
	case opNotification:
		r.require(r.int32() > 0) // type
		r.int32()                // state
		r.name()
	case opCreate:
		r.name()
	case opCreateContainer:
		r.name()
		r.stat()
	case opSetData:
		r.stat()
	case opGetData:
		size := max(r.int32(), 0) // -1 means no data
		r.take(size)
		r.require(r.stat().DataLength == size)
	case opGetACL:
		count := r.int32()
		for i := int32(0); i < count && !r.bad; i++ {
			r.int32()         // permissions
			r.name()          // scheme
			r.take(r.int32()) // ID
		}
		r.require(count >= 0)
		r.take(statSize) // not r.stat, since no transaction has created the node /
	case opGetChildren2:
		count := r.int32()
		for i := int32(0); i < count && !r.bad; i++ {
			r.name()
		}
		r.require(count >= 0 && r.stat().NumChildren == count)
	case opMulti:
		r.results()
	}
	return r.complete()
}

// results reads the results of a transaction. If one is an error, all must be, and one must give
// the reason.
func (r *reply) results() {
	applied, failed, explained := false, false, false
	for !r.bad {
		result := r.rest
		op, last, code := r.int32(), r.uint(1) != 0, r.int32()
		if last {
			break
		}
		r.require(code == 0 || op == opError)
		applied = applied || op != opError
		switch op {
		case opCreate:
			r.name()
		case opCreate2:
			r.createdWithStat(result)
		case opSetData:
			r.stat()
		case opError:
			r.require(r.int32() == code)
			failed, explained = true, explained || code != 0
		default:
			r.require(op == opCheck || op == opDelete)
		}
	}
	r.require(failed == explained && (!failed || !applied))
}

// createdWithStat reads the rest of a result that has a path and a stat. Package zk cannot decode that. So it
// becomes a result of opCreate, whose path ends with the bytes of the stat.
func (r *reply) createdWithStat(result []byte) {
	path := r.rest
	r.name()
	if r.stat(); !r.bad {
		binary.BigEndian.PutUint32(result, opCreate)
		binary.BigEndian.PutUint32(path, binary.BigEndian.Uint32(path)+statSize)
	}
}

func (r *reply) stat() zk.Stat {
	s := zk.Stat{
		Czxid: r.int64(), Mzxid: r.int64(), Ctime: r.int64(), Mtime: r.int64(),
		Version: r.int32(), Cversion: r.int32(), Aversion: r.int32(), EphemeralOwner: r.int64(),
		DataLength: r.int32(), NumChildren: r.int32(), Pzxid: r.int64(),
	}
	r.require(s.Czxid > 0 && s.Mzxid > 0)
	return s
}

// name reads the name or the path of a node.
func (r *reply) name() { r.require(len(r.take(r.int32())) > 0) }

func (r *reply) int32() int32 { return int32(r.uint(4)) }
func (r *reply) int64() int64 { return int64(r.uint(8)) }

func (r *reply) uint(size int32) uint64 {
	var b [8]byte
	copy(b[8-size:], r.take(size))
	return binary.BigEndian.Uint64(b[:])
}

func (r *reply) take(size int32) (field []byte) {
	r.require(size >= 0 && int(size) <= len(r.rest))
	if !r.bad {
		field, r.rest = r.rest[:size], r.rest[size:]
	}
	return field
}

func (r *reply) require(ok bool) { r.bad = r.bad || !ok }
func (r *reply) complete() bool  { return !r.bad && len(r.rest) == 0 }
