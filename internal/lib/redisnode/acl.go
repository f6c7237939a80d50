package redisnode

import (
	"fmt"
	"strings"
)

// Rules returns the ACL rules for a user of the prefix. more is that of Probe. docs/deploying/redis.md has
// the same rules, and the reasons.
func (l Layout) Rules(cluster bool, more ...string) string {
	rules := []string{
		fmt.Sprintf("resetchannels ~%[1]s:* &%[1]s:*", l.Prefix),
		"+eval +evalsha +get +set +del +pttl +pexpire +time +ping +info +@pubsub +select +client|setname",
	}
	for _, command := range more {
		rules = append(rules, "+"+strings.ToLower(strings.Fields(command)[0]))
	}
	if cluster {
		rules = append(rules, "+cluster|slots +command +asking +readonly")
	}
	return strings.Join(rules, " ")
}
