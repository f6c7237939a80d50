package redisbackend

import (
	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/admin"
)

var _ admin.Raw[[]redis.UniversalClient] = (*redisDriver)(nil)

// Raw implements admin.Raw. It returns a list, as Redlock does.
func (d *redisDriver) Raw() ([]redis.UniversalClient, string) {
	return []redis.UniversalClient{d.c}, d.layout.Prefix + ":"
}
