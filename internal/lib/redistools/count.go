package redistools

import (
	"context"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/redisnode"
)

// Count counts the keys of a prefix, except marks and the fixed set of keys that never expire. It takes a round
// trip for each 1000 keys of the database.
func Count(ctx context.Context, c redis.UniversalClient, l redisnode.Layout) (int, error) {
	var mu sync.Mutex
	found := map[string]bool{} // SCAN may repeat keys
	err := search(ctx, c, l.Prefix+":", func(keys []string) error {
		mu.Lock()
		defer mu.Unlock()
		for _, key := range keys {
			if _, name, _ := strings.Cut(key, "}:done:"); key != l.Done(name) {
				found[key] = true
			}
		}
		return nil
	})
	for _, key := range l.Lasting() {
		delete(found, key)
	}
	return len(found), err
}
