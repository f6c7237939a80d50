package redistools

import (
	"cmp"
	"context"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/admin"
	"example.com/distlock/internal/lib/redisconn"
	"example.com/distlock/internal/lib/redisnode"
)

// Find reads the version key and the mark of a name. See admin.Finder.
func Find(ctx context.Context, c redis.UniversalClient, l redisnode.Layout, name string) (found admin.Found, err error) {
	replies, _ := redisconn.RunAll(ctx, c, append(l.Marks(name).Reads([]string{name}), redisnode.ReadCall(l.Version())), nil)
	marks, err := redisnode.Items(replies[:1])
	if err = cmp.Or(err, replies[1].Err); err != nil {
		return found, err
	}
	found.Used = replies[1].Value != int64(0)
	if m := marks[0]; m.Owner != "" {
		found.Mark = &driver.Mark{Name: name, Metadata: m.Metadata, Expires: m.Expires}
	}
	return found, nil
}
