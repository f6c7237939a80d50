package conn

import (
	"context"
	"math/bits"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// PageSize is the most keys that one request of a Scan returns.
const PageSize = 1000

// A Scan reads the keys under a root a page at a time. Each page has the latest revision, so a
// compaction does no harm. No page begins within a directory: if a page is truncated, the scan skips
// the rest of its last directory.
//
// Whatever the limit, the server counts all keys in the range of a request, and writes wait meanwhile.
// If each range went to the end, a scan would take quadratic time. So a scan treats keys as binary
// fractions, and asks for a range that is a few times as wide as the last full page. After a page
// that is not full, it widens the range. It does so by at most a byte, since a longer step could take in
// all the rest. A bad guess costs only time.
type Scan struct {
	conn      *Conn
	root      string
	from, end string // the keys that are left
	left      int64  // about how many they are; 0 before the first page
	bit       int    // the next range ends where this bit of from is one higher
	widen     int    // by how many bits the range has grown last
}

// Scan returns a Scan for the keys that begin with root+prefix.
func (c *Conn) Scan(root, prefix string) *Scan {
	from := root + prefix
	return &Scan{conn: c, root: root, from: from, end: clientv3.GetPrefixRangeEnd(from)}
}

// More reports whether there may be another page.
func (s *Scan) More() bool { return s.from < s.end }

// Next returns the next page, which may be empty.
func (s *Scan) Next(ctx context.Context) (*pb.RangeResponse, error) {
	to := s.end
	if guess, ok := addBit(s.from, s.bit); ok && guess < s.end && s.left > 4*PageSize {
		to = min(s.after(guess), s.end)
	}
	r, err := s.conn.Range(ctx, &pb.RangeRequest{Key: []byte(s.from), RangeEnd: []byte(to), Limit: PageSize})
	if err != nil {
		return nil, err
	}
	if to == s.end {
		s.left = r.Count
	}
	s.left -= int64(len(r.Kvs))
	if Truncated(r) {
		first, last := r.Kvs[0].Key, r.Kvs[len(r.Kvs)-1].Key
		s.from = s.after(string(last))
		s.bit, s.widen = min(commonBits(first, last), 8*len(s.from))-2, 0
	} else {
		s.widen = min(s.widen+2, 8)
		s.from, s.bit = to, s.bit-s.widen
	}
	return r, nil
}

// after returns the first key after key, and after the directory that key is in.
func (s *Scan) after(key string) string {
	if element, _, ok := strings.Cut(key[len(s.root):], "/"); ok {
		return clientv3.GetPrefixRangeEnd(s.root + element + "/")
	}
	return key + "\x00"
}

// Truncated reports whether the range has more keys than r.
func Truncated(r *pb.RangeResponse) bool { return r.Count > int64(len(r.Kvs)) }

// commonBits returns the length of the common prefix of a and b, in bits.
func commonBits(a, b []byte) int {
	n := min(len(a), len(b))
	for i := range n {
		if a[i] != b[i] {
			return 8*i + bits.LeadingZeros8(a[i]^b[i])
		}
	}
	return 8 * n
}

// addBit adds one at a bit of key, counted from the left, and drops the bytes after it. The sum is
// larger than key. ok is false if there is no such bit, or the sum overflows.
func addBit(key string, bit int) (sum string, ok bool) {
	if bit < 0 {
		return "", false
	}
	b := make([]byte, bit/8+1)
	copy(b, key)
	carry := 0x80 >> (bit % 8)
	for i := len(b) - 1; i >= 0; i-- {
		carry += int(b[i])
		b[i], carry = byte(carry), carry>>8
	}
	return string(b), carry == 0
}
