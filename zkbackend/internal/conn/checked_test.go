package conn

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/go-zookeeper/zk"
)

// A checkedConn passes on whole packets, unchanged, and each request has at most one reply. Whatever
// length a packet claims, it needs memory only for the bytes that arrive.
func FuzzFrames(f *testing.F) {
	stat, _ := binary.Append(nil, binary.BigEndian, zk.Stat{Czxid: 1, Mzxid: 1, NumChildren: 1})
	children := frame(2, codeOK, int32s(1), withLength([]byte("a")), stat)
	f.Add(slices.Concat(frame(1, codeOK), frame(pingXid, codeOK), dirDeleted, children), false)
	f.Add(slices.Concat(frame(2, codeNoAuth), frame(1, codeOK), frame(1, codeOK)), false)
	f.Add(children, false)
	f.Add(frame(endXid, codeOK), true)
	f.Add(frame(endXid, -112), true)
	f.Add(int32s(-1, 1), false)
	f.Add(int32s(0), false)
	f.Fuzz(func(t *testing.T, stream []byte, ending bool) {
		checked := &checkedConn{r: bytes.NewReader(stream), progress: func() {}, pending: []requestHeader{{1, opDelete}, {2, opGetChildren2}, {3, opGetACL}, {4, opCreateContainer}}}
		checked.ending.Store(ending)
		passed, _ := io.ReadAll(checked)
		if !bytes.HasPrefix(stream, passed) || checked.packet.Cap() > 4*len(stream)+4096 {
			t.Fatalf("passed on %x, with a buffer of %d bytes", passed, checked.packet.Cap())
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
		if checked.ended.Load() && !ended {
			t.Error("the session counts as ended without a confirmation")
		}
	})
}

func TestUnusualReplies(t *testing.T) {
	checked := &checkedConn{pending: []requestHeader{{endXid, opDelete}, {0, opDelete}, {1, opDelete}}}
	for _, c := range []struct {
		what      string
		xid, code int32
	}{
		{"the refusal that enableEagerACLCheck sends ahead of earlier replies", 1, codeNoAuth},
		{"the reply to the last request before the IDs start again", endXid, 0},
		{"the reply to the request after that", 0, 0},
	} {
		if !checked.accept(&reply{rest: int32s(c.xid, 0, 0, c.code)}) {
			t.Errorf("refused %s", c.what)
		}
	}
}

// checkedConn.Write must hide its error from the client library, which could hang otherwise. It
// must close the connection, so that the library's reader notices the failure. The hang is too rare
// for a test with a server: on a busy machine, it followed 5 of 32,000 broken connections.
func TestFailedWriteIsHidden(t *testing.T) {
	client, server := net.Pipe()
	server.Close()
	checked := &checkedConn{Conn: client, r: client, greeted: true}
	if n, err := checked.Write(make([]byte, 16)); n != 16 || err != nil {
		t.Errorf("Write: %d, %v", n, err)
	}
	if _, err := client.Read(make([]byte, 1)); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("Read: %v; the connection is still open", err)
	}
}

// After the handshake, the server gets exactly the callers' requests. Only those that should set a watch do.
func TestPacketsOfWatchAndChildren(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var got [][]byte
		c := fakeConn(t, func(xid int32, request []byte) []byte {
			got = append(got, request)
			return frame(xid, codeNoNode)
		})
		c.Watch("/a")
		c.Children("/a")
		c.WatchData("/a")
		c.Get("/a")
		want := [][]byte{
			append(int32s(1, opGetChildren2, 2), "/a\x01"...), append(int32s(2, opGetChildren2, 2), "/a\x00"...),
			append(int32s(3, opGetData, 2), "/a\x01"...), append(int32s(4, opGetData, 2), "/a\x00"...),
		}
		if !slices.EqualFunc(got, want, bytes.Equal) || len(c.checked.watching) > 0 {
			t.Errorf("sent %x, want %x; still watching %v", got, want, c.checked.watching)
		}
	})
}
