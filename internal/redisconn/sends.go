package redisconn

import (
	"cmp"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// Sends is a script argument that counts how often the request is sent. go-redis repeats a
// request after a connection error. So the server may receive two copies, and the first copy
// may arrive after the second.
//
// The script receives the lifetime of a tombstone in milliseconds. A tombstone is a key that
// makes copies that arrive later ineffective. The lifetime is 0 if no other copy can arrive.
type Sends struct {
	TTL    time.Duration // of what the request writes
	Before bool          // a request of an earlier call may still reach the server

	written   atomic.Int32 // calls of MarshalBinary that write to a connection
	others    atomic.Int32 // its other calls
	forgotten atomic.Int32
	withdrawn atomic.Bool
}

// MarshalBinary returns the argument for the script. go-redis calls it for each copy. But hooks may
// call it too, and an AutoPipeliner does so to measure the request. Only the caller tells these apart:
// go-redis repeats requests below its hooks, and does not report that. retry.go says why its retries
// stay on.
func (s *Sends) MarshalBinary() ([]byte, error) {
	var caller [1]uintptr
	runtime.Callers(2, caller[:])
	if isWriter(caller[0]) {
		s.written.Add(1)
	} else {
		s.others.Add(1)
	}
	switch {
	case s.withdrawn.Load():
		return []byte("withdrawn"), nil
	case s.MayArriveLate():
		return strconv.AppendInt(nil, min(s.TTL, maxLate).Milliseconds(), 10), nil
	}
	return noTombstone, nil
}

var noTombstone = []byte("0")

// writerPC saves isWriter from looking up the same function for each request.
var writerPC atomic.Uintptr

// isWriter reports whether pc is in the package with which go-redis writes to connections.
func isWriter(pc uintptr) bool {
	if pc == writerPC.Load() {
		return true
	}
	frame, _ := runtime.CallersFrames([]uintptr{pc}).Next()
	if !strings.HasPrefix(frame.Function, "github.com/redis/go-redis/v9/internal/proto.") {
		return false
	}
	writerPC.Store(pc)
	return true
}

// String is for hooks of go-redis that log commands. Reading the fields would be a data race.
func (s *Sends) String() string { return "sends" }

// Count returns how many copies were sent, without those of Forget. It must never be too low. So
// if the known writer has not called MarshalBinary, all calls count: a later go-redis may have another.
func (s *Sends) Count() int {
	return int(cmp.Or(s.written.Load(), s.others.Load()) - s.forgotten.Load())
}

// Forget subtracts a copy that the server has answered without making the call, as with NOSCRIPT.
// Earlier copies still count, since another server may have received them.
func (s *Sends) Forget() { s.forgotten.Add(1) }

// Withdraw makes the copies that go-redis sends from now on ineffective. A caller that does
// not wait for the reply calls it before it reads Count.
func (s *Sends) Withdraw() { s.withdrawn.Store(true) }

// maxLate is the maximum lifetime of a tombstone. If a copy is in the network when the script
// writes the tombstone, it arrives within this time, since TCP repeats a segment at least
// every 2 minutes.
//
// If a process or a proxy is suspended just before it sends a copy, the copy may arrive even
// later. It can then acquire a lock that nobody holds, and that expires after its TTL. This
// risk is accepted, so a tombstone does not live longer than the TTL either.
const maxLate = 3 * time.Minute

// MayArriveLate reports whether the server may receive another copy, besides the one that it has
// answered.
func (s *Sends) MayArriveLate() bool { return s.Before || s.Count() > 1 }

// forgetSend calls Forget for each Sends in args.
func forgetSend(args []any) {
	for _, a := range args {
		if s, ok := a.(*Sends); ok {
			s.Forget()
		}
	}
}
