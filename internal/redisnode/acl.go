package redisnode

import (
	"fmt"
	"strings"
)

// Rules returns the ACL rules for a user of the prefix. more is that of Probe. docs/deploying/redis.md has
// the same rules, and the reasons.
func (l Layout) Rules(cluster bool, more ...string) string { return l.rules(Version{}, cluster, more) }

// rules returns the Rules that a server of this version accepts.
func (l Layout) rules(v Version, cluster bool, more []string) string {
	names := fmt.Sprintf("resetchannels ~%[1]s:* &%[1]s:*", l.Prefix)
	if v.Limited() {
		names = fmt.Sprintf("~%s:*", l.Prefix)
	}
	rules := []string{
		names,
		"+eval +evalsha +get +set +del +pttl +pexpire +time +ping +info +@pubsub +select +client|setname",
	}
	for _, command := range v.commands(more) {
		rules = append(rules, "+"+strings.ToLower(strings.Fields(command)[0]))
	}
	if cluster {
		rules = append(rules, "+cluster|slots +command +asking +readonly")
	}
	return strings.Join(rules, " ")
}
