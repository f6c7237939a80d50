package redistest

import (
	"errors"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
)

var deleteIfOwned = redis.NewScript(`
local value = redis.call('GET', KEYS[1]) or ''
for _, start in ipairs(ARGV) do
  if string.sub(value, 1, #start) == start then
    return redis.call('DEL', KEYS[1])
  end
end
return 0`)

// ExpireOnNodes deletes a lock key on the nodes of Redlock. A renewal may give the lock back to the first
// nodes meanwhile, so it repeats that until it finds no key. It spares the keys of later owners: losing
// them unnoticed would give their lock a second holder.
func ExpireOnNodes(t testing.TB, nodes []redis.UniversalClient, key string) {
	t.Helper()
	var owners []string
	for _, c := range nodes {
		value, err := c.Get(t.Context(), key).Result()
		if err != nil && !errors.Is(err, redis.Nil) {
			t.Fatal(err)
		}
		if owner, _, ok := strings.Cut(value, "."); ok { // the number of its try follows
			owners = append(owners, owner)
		}
	}
	for again := true; again; {
		again = false
		for _, c := range nodes {
			deleted, err := deleteIfOwned.Run(t.Context(), c, []string{key}, owners).Bool()
			if err != nil {
				t.Fatal(err)
			}
			again = again || deleted
		}
	}
}
