package redisnode

import (
	"cmp"
	"context"
	"fmt"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

// Without INFO, a client of 0.6.0 could not tell that its server has all keys, and so kept copies in each bucket. Scripts
// on such a server look only in the first bucket. This file adds those copies to it.
//
// The originals stay until they expire, since clients of 0.6.0 may still depend on them. So do the emptied hashes, whose
// loss such a client would take for an eviction.

// gatherLimit is the number of copies that one script visits. It keeps the server busy for a few milliseconds.
const gatherLimit = 500

var gatherScript = redisconn.NewScript(fmt.Sprintf("local limit = %d\n", gatherLimit) + CopiesSource + lua("gather.lua"))

// Scattered reports whether Gather needs a request. It is valid after Probe.
func (g *Guard) Scattered() bool { return g.traits.Load().scattered }

// Gather must precede the removal of another client's key, which is the lock or the mark of name. It leaves that key no
// copy outside the first bucket, from which a client of 0.6.0 would bring it back.
func (g *Guard) Gather(ctx context.Context, name, key string) error {
	if !g.Scattered() || Bucket(name) == 0 {
		return nil
	}
	return g.gather(ctx, key, Bucket(name))
}

// gather takes the new copies of these buckets, and deletes the original for the key doomed, unless that is empty. The
// first bucket must not be among them.
func (g *Guard) gather(ctx context.Context, doomed string, buckets ...int) error {
	tool := g.layout.Visitor || g.layout.Trial
	for skipped := int64(0); len(buckets) > 0; {
		keys := []string{g.layout.Copies(0), g.layout.Due(0)}
		for _, b := range buckets {
			keys = append(keys, g.layout.Copies(b), g.layout.Due(b))
		}
		r := g.run(ctx, redisconn.Call{Script: gatherScript, Keys: keys, Args: []any{tool, doomed, skipped}})[0]
		progress, _ := redis.NewCmdResult(r.Value, r.Err).Int64Slice()
		if len(progress) != 2 || progress[0] < 0 || progress[0] > int64(len(buckets)) {
			return cmp.Or(r.Err, redisconn.Unexpected(r.Value))
		}
		buckets, skipped = buckets[progress[0]:], progress[1]
	}
	return nil
}
