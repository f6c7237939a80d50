package zkbackend

import (
	"fmt"
	"hash/crc32"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"example.com/distlock/internal/pathname"
	"example.com/distlock/internal/share"
	"example.com/distlock/zkbackend/internal/conn"
)

// layoutVersion is the data of the version node. docs/wire.md describes the layout.
const layoutVersion = "1"

// A layout returns the paths of all nodes under the root.
type layout struct{ root string }

func (l layout) version() string         { return l.root + "/version" }
func (l layout) locks() string           { return l.root + "/locks" }
func (l layout) sessions() string        { return l.root + "/sessions" }
func (l layout) done() string            { return l.root + "/done" }
func (l layout) lock(name string) string { return l.locks() + "/" + pathname.Escape(name) }

// marks returns the directory that has the mark of a name, one of 1024: ZooKeeper limits the
// size of a directory that a client can list.
func (l layout) marks(name string) string {
	return fmt.Sprintf("%s/%d", l.done(), crc32.ChecksumIEEE([]byte(name))%1024)
}

func (l layout) heartbeat(session int64) string {
	return fmt.Sprintf("%s/%016x", l.sessions(), uint64(session))
}

// nodePrefix returns the name of a contender's node without the sequence number, which
// the server appends. An escaped owner contains no dot, so parseNode can split the name
// at dots.
func nodePrefix(owner string) string { return "lock." + pathname.Escape(owner) + "." }

// A node is a contender's node in a lock's directory.
type node struct {
	name  string
	twin  string // the name of its twin, if a list has shown one; see twin.go
	owner string
	seq   int32
	czxid int64 // the ID of the transaction that created it; 0 if unknown
}

// placeOf returns the index of n or of its lone twin in nodes, or -1.
func placeOf(n node, nodes []node) int {
	return slices.IndexFunc(nodes, func(o node) bool { return o.name == n.name || o.loneTwin() && o.owner == n.owner })
}

// limitsOf returns the limits of holders that the contenders have asked for.
func limitsOf(nodes []node) []int {
	limits := make([]int, len(nodes))
	for i, n := range nodes {
		limits[i] = share.LimitOf(n.owner)
	}
	return limits
}

// parseNode parses the name of a node. ok is false if the node is not a contender's. Such
// nodes belong to other programs and are ignored.
func parseNode(name string) (n node, ok bool) {
	rest, ok := strings.CutPrefix(name, "lock.")
	if !ok {
		return node{}, false
	}
	escaped, digits, _ := strings.Cut(rest, ".")
	owner, err := pathname.Unescape(escaped)
	seq, ok := conn.ParseSequence(digits)
	if err != nil || owner == "" || !ok {
		return node{}, false
	}
	return node{name: name, owner: owner, seq: seq}, true
}

// parseNodes returns the contenders among the children of a directory.
func parseNodes(children []string) []node {
	nodes := make([]node, 0, len(children))
	for _, c := range children {
		if n, ok := parseNode(c); ok {
			nodes = append(nodes, n)
		}
	}
	if len(nodes) == len(children) {
		return nodes
	}
	return withTwins(nodes, children)
}

// markName returns the name of a mark's node. An escaped name contains no dot.
func markName(name string, expires time.Time) string {
	return pathname.Escape(name) + "." + strconv.FormatInt(expires.UnixMilli(), 10)
}

// parseMark parses the name of a node. ok is false if it is not a mark. Such nodes belong to other
// programs and are ignored.
func parseMark(node string) (name string, expires time.Time, ok bool) {
	escaped, ms, _ := strings.Cut(node, ".")
	name, ok = pathname.Name(escaped)
	n, err := strconv.ParseUint(ms, 10, 63)
	return name, time.UnixMilli(int64(n)), ok && err == nil
}

// checkRoot returns the rule that a root path breaks, or "" if the path is valid.
func checkRoot(root string) string {
	switch {
	case !strings.HasPrefix(root, "/"):
		return "must begin with /"
	case root == "/":
		return "must not be the root node"
	case root == "/zookeeper" || strings.HasPrefix(root, "/zookeeper/"):
		return "must not be in /zookeeper, which is reserved for the server"
	case len(root) > math.MaxUint8:
		return "must be at most 255 bytes long"
	}
	for e := range strings.SplitSeq(root[1:], "/") {
		switch e {
		case "":
			return "must not contain // or end with /"
		case ".", "..":
			return "must not contain the element . or .."
		}
		if strings.ContainsFunc(e, func(r rune) bool { return r <= ' ' || r > '~' }) {
			return "must contain only printable ASCII characters and no spaces"
		}
	}
	return ""
}
