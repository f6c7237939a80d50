package redistest

import (
	"testing"

	"github.com/redis/go-redis/v9"
)

// Keys returns a function that lists the keys that match pattern, each after its server's address.
func Keys(t testing.TB, pattern string, addrs ...string) func() []string {
	var servers []*redis.Client
	for _, addr := range addrs {
		servers = append(servers, connect(t, &redis.Options{Addr: addr}))
	}
	return func() (all []string) {
		for i, server := range servers {
			keys, err := server.Keys(t.Context(), pattern).Result()
			if err != nil {
				t.Fatal(err)
			}
			for _, key := range keys {
				all = append(all, addrs[i]+" "+key)
			}
		}
		return all
	}
}
