package redisnode

import (
	"crypto/sha256"
	"strings"
	"unicode/utf8"

	"example.com/distlock/internal/redisconn"
)

// A Selection is the lock keys, or the done keys, of the names with a prefix. It remembers the names
// that a Scan has found, since SCAN may repeat keys, and Redlock finds each on several nodes.
type Selection struct {
	layout       Layout
	kind, prefix string
	seen         map[[16]byte]struct{} // hashes, so that long names take no more memory
}

// Locks selects the lock keys of the names that begin with prefix.
func (l Layout) Locks(prefix string) *Selection {
	return &Selection{l, "lock:", prefix, make(map[[16]byte]struct{})}
}

// Marks selects the done keys of the names that begin with prefix.
func (l Layout) Marks(prefix string) *Selection {
	return &Selection{l, "done:", prefix, make(map[[16]byte]struct{})}
}

// EscapeGlob returns a pattern for SCAN that matches only the given text.
var EscapeGlob = strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`, `]`, `\]`).Replace

// pattern matches all selected keys, and some others.
func (s *Selection) pattern() string {
	return EscapeGlob(s.layout.Prefix) + ":{*}:" + s.kind + EscapeGlob(s.prefix) + "*"
}

func (s *Selection) key(name string) string { return s.layout.key(name, s.kind, name) }

// Names returns the names of the selected keys, except those that it has returned before.
func (s *Selection) Names(keys []string) (names []string) {
	const maxName = 512
	for _, key := range keys {
		_, name, _ := strings.Cut(key, "}:"+s.kind)
		if name == "" || len(name) > maxName || !utf8.ValidString(name) || !strings.HasPrefix(name, s.prefix) || key != s.key(name) {
			continue
		}
		sum := sha256.Sum256([]byte(name))
		if _, seen := s.seen[[16]byte(sum[:])]; !seen {
			s.seen[[16]byte(sum[:])] = struct{}{}
			names = append(names, name)
		}
	}
	return names
}

// Reads returns a call for each name that reads its key on the server of g. Values reads the replies.
func (s *Selection) Reads(g *Guard, names []string) []redisconn.Call {
	calls := make([]redisconn.Call, len(names))
	for i, name := range names {
		calls[i] = g.Read(name, s.key(name))
		calls[i].Mergeable = true
	}
	return calls
}
