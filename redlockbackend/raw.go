package redlockbackend

import (
	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/admin"
)

var _ admin.Raw[[]redis.UniversalClient] = (*redlockDriver)(nil)

// Raw implements admin.Raw. It returns a client for each node.
func (d *redlockDriver) Raw() (clients []redis.UniversalClient, prefix string) {
	for _, n := range d.nodes {
		clients = append(clients, n.c)
	}
	return clients, d.layout.Prefix + ":"
}
