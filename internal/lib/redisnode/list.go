package redisnode

import (
	"crypto/sha256"
	"strings"
	"time"
	"unicode/utf8"

	"example.com/distlock/internal/lib/redisconn"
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

// Reads returns a call for each name that reads its key on the server of g. Items reads the replies.
func (s *Selection) Reads(g *Guard, names []string) []redisconn.Call {
	calls := make([]redisconn.Call, len(names))
	for i, name := range names {
		calls[i] = redisconn.Call{Script: listScript, Keys: g.AppendAnyCopies([]string{s.key(name)}, name)}
	}
	return calls
}

// An Item is a lock or a mark on one server. It is zero if the key is gone or has foreign data.
type Item struct {
	Value
	Expires time.Time // by the local clock; zero if the key does not expire
}

// Items reads the replies to the calls of Selection.Reads.
func Items(replies []redisconn.Reply) ([]Item, error) {
	items := make([]Item, len(replies))
	for i, r := range replies {
		var err error
		if items[i], err = parseItem(r); err != nil {
			return nil, err
		}
	}
	return items, nil
}

func parseItem(r redisconn.Reply) (Item, error) {
	if r.Err != nil {
		if redisconn.WrongType(r.Err) {
			return Item{}, nil
		}
		return Item{}, r.Err
	}
	fields, _ := r.Value.([]any)
	if len(fields) != 2 {
		return Item{}, redisconn.Unexpected(r.Value)
	}
	text, isText := fields[0].(string)
	ms, isNumber := fields[1].(int64)
	if !isText || !isNumber {
		return Item{}, redisconn.Unexpected(r.Value)
	}
	var item Item
	if v, err := ParseValue(text); err == nil {
		if item.Value = v; ms >= 0 {
			item.Expires = time.Now().Add(redisconn.TimeLeft(ms))
		}
	}
	return item, nil
}
