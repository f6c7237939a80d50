package conn

import (
	"bytes"
	"encoding/binary"
	"net"
	"slices"
	"testing"
)

// granted is the response that opens session 7 with a timeout of a minute.
var granted = slices.Concat(int32s(37, 0, 60_000, 0, 7, 16), []byte("0123456789abcdef\x00"))

// denied is the response for a session that the server does not have.
var denied = slices.Concat(int32s(36, 0, 0, 0, 0, 16), make([]byte, 16))

// A handshake gives the session that was asked for, or says that it has expired, or fails.
func FuzzHandshake(f *testing.F) {
	f.Add(granted, int64(0))
	f.Add(slices.Concat(granted, int32s(16, endXid, 0, 0, 0)), int64(7))
	f.Add(slices.Concat(granted, int32s(16, authXid, 0, 0, 0, 16, endXid, 0, 0, -112)), int64(7))
	f.Add(granted, int64(8))
	f.Add(denied, int64(7))
	f.Add([]byte("HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"), int64(0))
	f.Fuzz(func(t *testing.T, stream []byte, id int64) {
		s := &Session{ensemble: new(Ensemble), id: id}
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
			return len(p) == 4+headerSize && bytes.HasPrefix(p, int32s(headerSize, endXid)) && bytes.HasSuffix(p, int32s(0))
		})
		if _, endErr := s.greetAndEnd(replay{r: bytes.NewReader(stream)}); endErr == nil && (err != nil || r.Session != 0 && !confirmed) {
			t.Error("the session counts as ended without a confirmation")
		}
	})
}

// A replay is a network connection that ignores what is written to it.
type replay struct {
	net.Conn
	r *bytes.Reader
}

func (c replay) Read(p []byte) (int, error) { return c.r.Read(p) }

func (c replay) Write(p []byte) (int, error) { return len(p), nil }
