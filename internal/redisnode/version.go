package redisnode

import (
	"fmt"
	"slices"

	"example.com/distlock/internal/redisconn"
)

// A Version is the version of Redis that a server reports. The zero value is unknown. Such a server counts as
// recent, so Probe demands all commands of it.
type Version struct {
	text    string
	numbers [3]int
}

// Version returns the server's version.
func (field Info) Version() Version {
	v := Version{text: field["redis_version"]}
	if n, _ := fmt.Sscanf(v.text, "%d.%d.%d", &v.numbers[0], &v.numbers[1], &v.numbers[2]); n < 2 {
		return Version{}
	}
	return v
}

func (v Version) before(major, minor, patch int) bool {
	return v != Version{} && slices.Compare(v.numbers[:], []int{major, minor, patch}) < 0
}

// Check returns an error if the server is too old for any lock.
func (v Version) Check() error {
	if v.before(6, 0, 0) {
		return redisconn.Permanentf("the server is Redis %.40s: 6.0 or newer is needed", v.text)
	}
	return nil
}

// Limited reports whether the server is older than 6.2. It then lacks HRANDFIELD, ACL rules for channels, and
// the options GT of ZADD, BYSCORE of ZRANGE and PXAT of SET.
func (v Version) Limited() bool { return v.before(6, 2, 0) }

// Require returns a permanent error that names the feature if the server is Limited.
func (v Version) Require(feature string) error {
	if v.Limited() {
		return redisconn.Permanentf("%s needs Redis 6.2 or newer, but the server is Redis %.40s", feature, v.text)
	}
	return nil
}

// HasShardedChannels reports whether the server has SPUBLISH and SSUBSCRIBE.
func (v Version) HasShardedChannels() bool { return !v.before(7, 0, 0) }

// ScriptsIgnoreMinReplicas reports whether scripts can write in spite of min-replicas-to-write.
func (v Version) ScriptsIgnoreMinReplicas() bool {
	return v.before(6, 0, 17) || !v.Limited() && v.before(6, 2, 7)
}

// commands returns those of Probe's further commands that the scripts use on this server.
func (v Version) commands(more []string) []string {
	return slices.DeleteFunc(slices.Clone(more), func(command string) bool { return command == "HRANDFIELD" && v.Limited() })
}
