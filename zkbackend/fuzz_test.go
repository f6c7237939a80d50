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

	tools "example.com/distlock/internal/lib/admin"
)

// The targets in this file need no server. They use fakes, since a real one never sends most of
// their inputs.

const codeNoNode, codeNodeExists = -101, -110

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
		queue, err := c.queue("/dir")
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
		var want []byte // the reply that has the result, if there is only one
		var err error
		switch request % 7 {
		case 0:
			var path string
			var dir *zk.Stat
			if path, dir, err = c.enqueue("/dir", nodePrefix("me"), nil); err == nil {
				n, _ := parseNode(strings.TrimPrefix(path, "/dir/"))
				if n.owner != "me" || dir.Mzxid <= 0 || dir.NumChildren <= 0 || !bytes.Contains(reply, []byte(path)) || !bytes.Contains(reply, statBytes(*dir)) {
					t.Errorf("joined the queue with %q and %+v", path, dir)
				}
			}
		case 1:
			err = c.mark("/dir/lock.me.0000000007", "/dir/job.1", nil)
			if err == nil && !bytes.Contains(reply, []byte("/dir/job.1")) && !bytes.Contains(reply, int32s(codeNodeExists)) {
				t.Error("marked without a confirmation")
			}
		case 2:
			var data []byte
			var stat *zk.Stat
			if data, stat, err = c.get("/dir"); err == nil && (stat.Czxid <= 0 || !bytes.HasSuffix(reply, append(data, statBytes(*stat)...))) {
				t.Errorf("read %q and %+v", data, stat)
			}
		case 3:
			var names []string
			if names, err = c.children("/dir"); err == nil && !bytes.Equal(reply, int32s(codeNoNode)) {
				want = childrenReply(names...)
				want = append(want[:len(want)-statSize], reply[max(len(reply)-statSize, 0):]...)
			}
		case 4:
			err, want = c.set("/dir"), success(reply[max(len(reply)-statSize, 0):])
		case 5:
			err, want = c.delete("/dir"), success()
		case 6:
			err, want = c.checkVersion(), success(withLength([]byte(layoutVersion)), reply[max(len(reply)-statSize, 0):])
		}
		if err == nil && want != nil && !bytes.Equal(reply, want) {
			t.Errorf("the reply %x has passed for %x", reply, want)
		}
		if err != nil && len(err.Error()) > 2000 {
			t.Errorf("the error has %d bytes", len(err.Error()))
		}
	})
}

// A wire passes on whole packets, unchanged, and each request has at most one reply. Whatever
// length a packet claims, the wire needs memory only for the bytes that arrive.
func FuzzFrames(f *testing.F) {
	frame := func(xid int32, body ...[]byte) []byte {
		return withLength(slices.Concat(int32s(xid, 0, 0), slices.Concat(body...)))
	}
	deleted := frame(notificationXid, success(int32s(int32(zk.EventNodeDeleted), 3), withLength([]byte("/dir"))))
	f.Add(slices.Concat(frame(1, success()), frame(pingXid, success()), deleted, frame(2, childrenReply("a"))), false)
	f.Add(slices.Concat(frame(2, int32s(-102)), frame(1, success()), frame(1, success())), false)
	f.Add(frame(2, childrenReply()), false)
	f.Add(frame(endXid, success()), true)
	f.Add(frame(endXid, int32s(-112)), true)
	f.Add(int32s(-1, 1), false)
	f.Add(int32s(0), false)
	f.Fuzz(func(t *testing.T, stream []byte, ending bool) {
		w := &wire{r: bytes.NewReader(stream), progress: func() {}, pending: []requestHeader{{1, opDelete}, {2, opGetChildren2}, {3, opGetACL}, {4, opCreateContainer}}}
		w.ending.Store(ending)
		passed, _ := io.ReadAll(w)
		if !bytes.HasPrefix(stream, passed) || w.packet.Cap() > 4*len(stream)+4096 {
			t.Fatalf("passed on %x, with a buffer of %d bytes", passed, w.packet.Cap())
		}
		next, ended := []int32{1, 2, 3, 4}, false
		for len(passed) > 0 {
			size := int(binary.BigEndian.Uint32(passed))
			if size < headerSize || size > len(passed)-4 {
				t.Fatalf("passed on the incomplete packet %x", passed)
			}
			xid, code := int32(binary.BigEndian.Uint32(passed[4:])), binary.BigEndian.Uint32(passed[headerSize:])
			switch i := slices.Index(next, xid); {
			case i == 0, i > 0 && code != 0:
				next = slices.Delete(next, i, i+1)
			case xid == endXid && ending && code == 0:
				ended = true
			case xid != pingXid && xid != notificationXid:
				t.Fatalf("passed on a reply to request %d, while %d are unanswered", xid, next)
			}
			passed = passed[4+size:]
		}
		if w.ended.Load() && !ended {
			t.Error("the session counts as ended without a confirmation")
		}
	})
}

// A handshake gives the session that was asked for, or says that it has expired, or fails.
func FuzzHandshake(f *testing.F) {
	granted := slices.Concat(int32s(37, 0, 4000, 0, 7, 16), []byte("0123456789abcdef\x00"))
	f.Add(granted, int64(0))
	f.Add(slices.Concat(granted, int32s(16, endXid, 0, 0, 0)), int64(7))
	f.Add(slices.Concat(granted, int32s(16, authXid, 0, 0, 0, 16, endXid, 0, 0, -112)), int64(7))
	f.Add(granted, int64(8))
	f.Add(slices.Concat(int32s(36, 0, 0, 0, 0, 16), make([]byte, 16)), int64(7))
	f.Add([]byte("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"), int64(0))
	f.Fuzz(func(t *testing.T, stream []byte, id int64) {
		s := &session{backend: new(backend), id: id}
		tcp := replay{r: bytes.NewReader(stream)}
		r, err := s.greet(tcp)
		rest := stream[len(stream)-tcp.r.Len():]
		if err == nil {
			fields, _ := binary.Append(nil, binary.BigEndian, r)
			expired := r.Session == 0 && r.Timeout == 0 && id != 0
			open := r.Session != 0 && r.Timeout > 0 && r.Passwd != [16]byte{} && (id == 0 || id == r.Session)
			if !expired && !open || !bytes.HasPrefix(stream[4:], fields[4:]) || len(stream) != 4+int(binary.BigEndian.Uint32(stream))+len(rest) {
				t.Errorf("asked for session %x, and accepted %+v with %d bytes left", id, r, len(rest))
			}
		}
		confirmed := slices.ContainsFunc(slices.Collect(slices.Chunk(rest, 4+headerSize)), func(p []byte) bool {
			return len(p) == 4+headerSize && bytes.HasPrefix(p, int32s(headerSize, endXid)) && bytes.HasSuffix(p, success())
		})
		if _, endErr := s.greetAndEnd(replay{r: bytes.NewReader(stream)}); endErr == nil && (err != nil || r.Session != 0 && !confirmed) {
			t.Error("the session counts as ended without a confirmation")
		}
	})
}

// An audit takes no setting from a line that is cut short, and repeats little of a reply.
func FuzzFourLetterWords(f *testing.F) {
	f.Add("Zookeeper version: 3.9.3-c26634f, built on 2024-10-17 23:21 UTC\nMode: leader\n",
		"tickTime=2000\nmaxClientCnxns=60\nsyncLimit=5\nmembership: \nserver.1=a:2888:3888:participant\nserver.2=b:2888:3888:observer\n")
	f.Add("srvr is not executed because it is not in the whitelist.\n", "tickTime=2000\nsyncLimit=1")
	f.Add("Zookeeper version: "+strings.Repeat("9", 5000)+"\n", "tickTime=1048575\nsyncLimit=1048575\n")
	f.Add("Mode: follower\n", "tickTime=9223372036854\nsyncLimit=-1\nmaxClientCnxns=-1\n")
	f.Fuzz(func(t *testing.T, srvr, conf string) {
		audit := func(srvr, conf string) []tools.Finding {
			ask := func(reply, separator string) map[string]string {
				b := &backend{opts: Options{Dial: func(context.Context, string, string) (net.Conn, error) {
					return replay{r: bytes.NewReader([]byte(reply))}, nil
				}}}
				return b.command(t.Context(), address{}, "word", separator)
			}
			m := &member{granted: 30 * time.Second, srvr: ask(srvr, ": "), conf: ask(conf, "=")}
			return slices.Concat([]tools.Finding{m.version()}, m.settings(m.granted), auditEnsemble([]*member{m}, 0))
		}
		wholeLines := func(s string) string { return s[:strings.LastIndexByte(s, '\n')+1] }
		findings := audit(srvr, conf)
		if want := audit(wholeLines(srvr), wholeLines(conf)); fmt.Sprint(findings) != fmt.Sprint(want) {
			t.Errorf("findings %v, but %v without the incomplete lines", findings, want)
		}
		for _, finding := range findings {
			negative := finding.Topic != "version" && strings.Contains(finding.Text+finding.Fix, " -")
			guessed := finding.Topic == "failover" && finding.Level == tools.OK && !(strings.Contains(conf, "syncLimit=") && strings.Contains(conf, "tickTime="))
			if negative || guessed || len(finding.Text)+len(finding.Fix) > 500 {
				t.Errorf("%+v", finding)
			}
		}
	})
}

// A replay is a network connection that ignores what is written to it.
type replay struct {
	net.Conn
	r *bytes.Reader
}

func (c replay) Read(p []byte) (int, error)  { return c.r.Read(p) }
func (c replay) Write(p []byte) (int, error) { return len(p), nil }
func (c replay) Close() error                { return nil }

// fakeConnection returns a connection to a server in memory. answer gets a request without its
// header. It returns the reply from the error code on, or nil to close the connection.
func fakeConnection(t *testing.T, answer func(op int32, request []byte) []byte) *connection {
	t.Helper()
	const ttl = time.Hour // no pings
	b := makeBackend(nil, Options{Root: "/distlock"})
	b.slowDown(ttl)
	client, server := net.Pipe()
	b.running.Go(func() {
		defer server.Close()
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
	s := &session{backend: b}
	c, err := s.newConnection(greeting{tcp: client, response: connectResponse{Length: 36, Timeout: int32(ttl.Milliseconds()), Session: 1, PasswdSize: 16}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		c.kill()
		b.Close(t.Context())
	})
	return c
}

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
