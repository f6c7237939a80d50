package redistest

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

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

// SetUser gives a user exactly these ACL rules on each server, and deletes the user at the end of the test.
// login makes a client log in as that user.
func SetUser(t testing.TB, addrs []string, user string, rules ...string) (login func(*redis.Options)) {
	t.Helper()
	const password = "pw"
	rules = append([]string{"reset", "on", ">" + password}, rules...)
	for _, addr := range addrs {
		admin := connect(t, &redis.Options{Addr: addr, ReadTimeout: 30 * time.Second}) // a busy machine can stall
		if err := admin.ACLSetUser(t.Context(), user, rules...).Err(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { admin.ACLDelUser(context.Background(), user) })
	}
	return func(o *redis.Options) { o.Username, o.Password = user, password }
}
