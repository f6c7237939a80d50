package redistest

import (
	"context"
	"crypto/rand"
	"testing"

	"github.com/redis/go-redis/v9"
)

// NewUser creates a user on each server, and returns a client for each that logs in as that user.
// revoke deletes the user, which closes its connections.
func NewUser(t testing.TB, addrs ...string) (clients []redis.UniversalClient, revoke func()) {
	t.Helper()
	user, password := rand.Text(), rand.Text()
	var admins []*redis.Client
	for _, addr := range addrs {
		admin := connect(t, &redis.Options{Addr: addr})
		if err := admin.ACLSetUser(t.Context(), user, "on", ">"+password, "~*", "allchannels", "+@all").Err(); err != nil {
			t.Fatal(err)
		}
		admins = append(admins, admin)
		clients = append(clients, connect(t, &redis.Options{Addr: addr, Username: user, Password: password}))
	}
	revoke = func() {
		for _, admin := range admins {
			if err := admin.ACLDelUser(context.WithoutCancel(t.Context()), user).Err(); err != nil {
				t.Error(err)
			}
		}
	}
	t.Cleanup(revoke)
	return clients, revoke
}
