package redistools

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
)

// wipeBatch is the number of keys that one request of Wipe or Count visits. Other clients wait meanwhile.
const wipeBatch = 1000

// Find reads the version key and the mark of a name. See admin.Finder.
func Find(ctx context.Context, c redis.UniversalClient, g *redisnode.Guard, l redisnode.Layout, name string) (found admin.Found, err error) {
	version := redisconn.Call{Script: redisnode.ReadScript, Keys: []string{l.Version()}}
	replies, _ := redisconn.RunAll(ctx, c, append(l.Marks(name).Reads(g, []string{name}), version), nil)
	marks, err := redisnode.Values(replies[:1])
	if err == nil {
		found.Used, err = redisnode.Exists(replies[1])
	}
	if err != nil {
		return found, err
	}
	if m := marks[0]; m.Owner != "" {
		found.Mark = &driver.Mark{Name: name, Metadata: m.Metadata, Expires: m.Expires}
	}
	return found, nil
}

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

// Wipe removes all keys of a prefix. It takes a round trip for each 1000 keys of the database. If the
// server refuses SCAN, Wipe removes the keys that never expire, and returns admin.ErrRestExpires.
func Wipe(ctx context.Context, c redis.UniversalClient, l redisnode.Layout) error {
	err := search(ctx, c, l.Prefix+":", func(keys []string) error { return deleteKeys(ctx, c, keys) })
	if !redisconn.Refused(err) {
		return err
	}
	if err := deleteKeys(ctx, c, l.Lasting()); err != nil {
		return err
	}
	return admin.ErrRestExpires
}

// search passes the keys that begin with prefix to found, some at a time. It searches all primaries at once.
func search(ctx context.Context, c redis.UniversalClient, prefix string, found func(keys []string) error) error {
	pattern := redisnode.EscapeGlob(prefix) + "*"
	scan := func(primary redis.Cmdable) error {
		for cursor := uint64(0); ; {
			keys, next, err := primary.Scan(ctx, cursor, pattern, wipeBatch).Result()
			if err != nil {
				return err
			}
			// A proxy may ignore the pattern.
			keys = slices.DeleteFunc(keys, func(key string) bool { return !strings.HasPrefix(key, prefix) })
			if err := found(keys); err != nil || next == 0 {
				return err
			}
			cursor = next
		}
	}
	cluster, ok := c.(*redis.ClusterClient)
	if !ok {
		return scan(c)
	}
	primaries, err := redisconn.Primaries(ctx, cluster)
	if err != nil {
		return err
	}
	errs := make([]error, len(primaries))
	var scans sync.WaitGroup
	for i, primary := range primaries {
		scans.Go(func() { errs[i] = scan(primary) })
	}
	scans.Wait()
	return cmp.Or(errs...)
}

// deleteKeys deletes keys in one pipeline.
func deleteKeys(ctx context.Context, c redis.UniversalClient, keys []string) error {
	size := wipeBatch
	if _, ok := c.(*redis.ClusterClient); ok {
		size = 1 // the keys of a command must share a slot
	}
	p := c.Pipeline()
	for some := range slices.Chunk(keys, size) {
		p.Del(ctx, some...)
	}
	_, err := p.Exec(ctx)
	return err
}
