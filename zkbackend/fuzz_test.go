package zkbackend

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/zkbackend/internal/conn"
)

// The targets in this file need no server. They use fakes, since a real one never sends most of
// their inputs.

// A name is a contender's if and only if a client and the server could have made it.
func FuzzNodeName(f *testing.F) {
	for _, name := range []string{
		"lock.0Ab_-xyz.0000000007", "lock.a%2Eb.2147483647", "lock.a.-2147483648", "lock.a.-000000007",
		"lock.a.+000000001", "lock.a.2147483648", "lock..0000000001", "lock-0000000001",
	} {
		f.Add(name, int32(-7))
	}
	f.Fuzz(func(t *testing.T, text string, seq int32) {
		if n, ok := parseNode(text); ok && (n.owner == "" || nodeName(n.owner, n.seq) != text) {
			t.Errorf("%q was parsed as %+v", text, n)
		}
		name := nodeName(text, seq)
		if n, ok := parseNode(name); text != "" && (!ok || n != node{name: name, owner: text, seq: seq}) {
			t.Errorf("%q was parsed as %+v, %t", name, n, ok)
		}
	})
}

func nodeName(owner string, seq int32) string { return fmt.Sprintf("%s%010d", nodePrefix(owner), seq) }

// A node that passes for a mark keeps a job from running, and is deleted when it has expired.
func FuzzMarkName(f *testing.F) {
	for _, node := range []string{
		"job.1781234567890", "orders%2F42.0", "job.9223372036854775807", "job", "job.", "job.1.2",
		"job.+1781234567890", "job.-1", ".1", "my notes.1", "%FF.1", "%2f.1",
	} {
		f.Add(node, uint64(1781234567890))
	}
	isName := func(s string) bool { return s != "" && len(s) <= 512 && utf8.ValidString(s) }
	form := regexp.MustCompile(`^([^.]*)\.0*([0-9]+)$`)
	f.Fuzz(func(t *testing.T, text string, ms uint64) {
		if name, expires, ok := parseMark(text); ok {
			if !isName(name) || !form.MatchString(text) || form.ReplaceAllString(text, "$1.$2") != markName(name, expires) {
				t.Errorf("%q was parsed as the mark of %q until %v", text, name, expires)
			}
		}
		if isName(text) {
			want := time.UnixMilli(int64(ms & math.MaxInt64))
			if name, expires, ok := parseMark(markName(text, want)); !ok || name != text || !expires.Equal(want) {
				t.Errorf("%q was parsed as %q, %v, %t", markName(text, want), name, expires, ok)
			}
		}
	})
}

// All clients find the contenders in order of arrival, in whichever order their servers list them.
// counter has four bytes for the number of each contender, the oldest first.
func FuzzQueueOrder(f *testing.F) {
	for _, numbers := range append(endsOfCounter(), nil, []int32{0, 1, 7}, []int32{2, 2}, []int32{math.MaxInt32 - 1, math.MinInt32}, []int32{math.MinInt32 + 1, math.MinInt32}) {
		f.Add(int32s(numbers...), "lock-0000000000", uint64(1))
	}
	f.Fuzz(func(t *testing.T, counter []byte, foreign string, seed uint64) {
		var numbers []int32
		for ; len(counter) >= 4 && len(numbers) < 20; counter = counter[4:] {
			numbers = append(numbers, int32(binary.BigEndian.Uint32(counter)))
		}
		// docs/wire.md: such numbers give the order of arrival.
		if sorted := slices.Compact(slices.Sorted(slices.Values(numbers))); len(sorted) == len(numbers) &&
			!slices.ContainsFunc(numbers, func(n int32) bool { return n < 0 || n > 2147483646 }) {
			numbers = sorted
		}
		random := rand.New(rand.NewPCG(seed, 0))
		var arrivals []string
		for _, n := range numbers {
			arrivals = append(arrivals, nodeName(strconv.FormatUint(random.Uint64(), 36), n))
		}
		listed := slices.Clone(arrivals)
		if _, isContender := parseNode(foreign); !isContender && foreign != "" {
			listed = append(listed, foreign)
		}
		random.Shuffle(len(listed), func(i, j int) { listed[i], listed[j] = listed[j], listed[i] })

		c := fakeConnection(t, func(op int32, request []byte) []byte {
			if op == opGetChildren2 {
				return childrenReply(listed...)
			}
			name := string(request[4+len("/dir/") : len(request)-1])
			return dataReply("", zk.Stat{Czxid: int64(slices.Index(arrivals, name) + 1), Mzxid: 1})
		})
		queue, _, err := readQueue(c, c.List, "/dir")
		if err != nil || !slices.EqualFunc(queue, arrivals, func(n node, name string) bool { return n.name == name }) {
			t.Errorf("the queue is %+v (%v), want %q", queue, err, arrivals)
		}
	})
}

// A reply succeeds only if it has all that the result is made of. Package zk decodes the replies
// that are accepted, in a goroutine where a panic would end the process.
func FuzzReply(f *testing.F) {
	stat := zk.Stat{Czxid: 3, Mzxid: 9, NumChildren: 1}
	created := result(opCreate, withLength([]byte("/dir/lock.me.0000000007"))...)
	for request, reply := range [][]byte{
		success(created, result(opSetData, statBytes(stat)...), endOfResults),
		success(result(opCheck), result(opCreate, withLength([]byte("/dir/job.1"))...), endOfResults),
		dataReply("host 7", stat),
		childrenReply("lock.me.0000000007", "config"),
		success(statBytes(stat)),
		success(),
		dataReply(layoutVersion, stat),
		success(result(opCreate2, append(withLength([]byte("/dir")), statBytes(stat)...)...), result(opCreate, withLength([]byte("/dir/lock.me."+firstNumber))...),
			result(opDelete), created, result(opSetData, statBytes(stat)...), endOfResults),
	} {
		f.Add(uint8(request), reply)
		f.Add(uint8(request), reply[:len(reply)-1])
		f.Add(uint8(request), int32s(codeNoNode))
		f.Add(uint8(request), int32s(0, math.MaxInt32))
	}
	f.Add(uint8(6), dataReply(strings.Repeat("\x00", 5000), stat))
	f.Fuzz(func(t *testing.T, request uint8, reply []byte) {
		replies := [][]byte{reply, nil}
		c := fakeConnection(t, func(int32, []byte) (next []byte) {
			next, replies = replies[0], replies[1:]
			return next
		})
		tree := newTree(Options{Root: defaultRoot})
		var want []byte // the reply that has the result, if there is only one
		var err error
		switch request % 8 {
		case 7:
			tree.dirs.lastMissing.Store(true)
			fallthrough
		case 0:
			l := &lock{session: &session{tree: tree, backend: &backend{sweeper: sweeper{sweepRules: sweepRules{every: 2}}}}, dir: "/dir", request: driver.Request{Owner: "me"}}
			if _, err = l.create(c); err == nil {
				var dir zk.Stat
				binary.Decode(reply[len(reply)-len(endOfResults)-statSize:], binary.BigEndian, &dir)
				if l.node().owner != "me" || l.czxid != dir.Mzxid || dir.Mzxid <= 0 || dir.NumChildren <= 0 || !bytes.Contains(reply, []byte(l.path)) {
					t.Errorf("joined the queue with %q and %+v", l.path, dir)
				}
			}
		case 1:
			err = tree.createMark(c, "/dir/lock.me.0000000007", "/dir/job.1", nil)
			if err == nil && !bytes.Contains(reply, []byte("/dir/job.1")) && !bytes.Contains(reply, int32s(codeNodeExists)) {
				t.Error("marked without a confirmation")
			}
		case 2:
			var data []byte
			var stat *zk.Stat
			if data, stat, err = c.Get("/dir"); err == nil && (stat.Czxid <= 0 || !bytes.HasSuffix(reply, append(data, statBytes(*stat)...))) {
				t.Errorf("read %q and %+v", data, stat)
			}
		case 3:
			var names []string
			if names, err = c.Children("/dir"); err == nil && !bytes.Equal(reply, int32s(codeNoNode)) {
				want = childrenReply(names...)
				want = append(want[:len(want)-statSize], reply[max(len(reply)-statSize, 0):]...)
			}
		case 4:
			err, want = c.Apply(conn.Touch("/dir")), success(reply[max(len(reply)-statSize, 0):])
		case 5:
			err, want = c.Apply(conn.Delete("/dir")), success()
		case 6:
			err, want = tree.checkVersion(c), success(withLength([]byte(layoutVersion)), reply[max(len(reply)-statSize, 0):])
		}
		if err == nil && want != nil && !bytes.Equal(reply, want) {
			t.Errorf("the reply %x has passed for %x", reply, want)
		}
		if err != nil && len(err.Error()) > 2000 {
			t.Errorf("the error has %d bytes", len(err.Error()))
		}
	})
}

// fakeConnection returns a connection to a server in memory. answer gets a request without its
// header. It returns the reply from the error code on, or nil to close the connection.
func fakeConnection(t *testing.T, answer func(op int32, request []byte) []byte) *conn.Conn {
	t.Helper()
	const ttl = time.Hour // no pings
	client, server := net.Pipe()
	e := conn.NewEnsemble(conn.Config{Servers: []string{"a:1"}, Dial: func(context.Context, string, string) (net.Conn, error) { return client, nil }})
	t.Cleanup(func() { client.Close(); e.Close() })
	e.ExpectLatency(ttl)
	e.Go(func() {
		defer server.Close()
		io.CopyN(io.Discard, server, 48) // the connect request
		server.Write(withLength(append(int32s(0, int32(ttl.Milliseconds()), 0, 1, 16), "0123456789abcdef"...)))
		for {
			var header struct{ Size, Xid, Op int32 }
			if binary.Read(server, binary.BigEndian, &header) != nil {
				return
			}
			request := make([]byte, header.Size-8)
			_, err := io.ReadFull(server, request)
			reply := answer(header.Op, request)
			if err != nil || reply == nil {
				return
			}
			server.Write(withLength(append(int32s(header.Xid, 0, 0), reply...)))
		}
	})
	s := new(session)
	s.Session = e.NewSession(ttl, noSetUp{s})
	if err := s.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	return mustConn(t, s)
}

type noSetUp struct{ conn.Handler }

func (noSetUp) SetUp(*conn.Conn) error { return nil }

func success(body ...[]byte) []byte { return append(int32s(0), slices.Concat(body...)...) }

func statBytes(stat zk.Stat) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, stat)
	return b
}

func dataReply(data string, stat zk.Stat) []byte {
	stat.DataLength = int32(len(data))
	return success(withLength([]byte(data)), statBytes(stat))
}

func childrenReply(names ...string) []byte {
	reply := success(int32s(int32(len(names))))
	for _, name := range names {
		reply = append(reply, withLength([]byte(name))...)
	}
	return append(reply, statBytes(zk.Stat{Czxid: 1, Mzxid: 1, NumChildren: int32(len(names))})...)
}
