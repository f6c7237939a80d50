package redistest

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/expect"
)

// LatePassword changes a password on the server first. Lead must wait for a file or a provider, and return if its
// password is fixed.
func LatePassword(t *testing.T, scheme, addr string, newClient func(redis.UniversalClient, ...distlock.Option) (*distlock.Client, error)) {
	admin, user, file := connect(t, &redis.Options{Addr: addr}), rand.Text(), filepath.Join(t.TempDir(), "password")
	expect.NoError(t, admin.ACLSetUser(t.Context(), user, "on", ">old", "~*", "allchannels", "+@all").Err())
	defer admin.ACLDelUser(t.Context(), user)
	expect.NoError(t, os.WriteFile(file, []byte("old"), 0o600))
	withURL := func(rest string) *backendtest.Candidate {
		return backendtest.Lead(t, rand.Text(), func(opts ...distlock.Option) (*distlock.Client, error) {
			return distlock.Open(t.Context(), scheme+"://"+user+rest, opts...)
		})
	}
	withOptions := func(o *redis.Options) *backendtest.Candidate {
		return backendtest.Lead(t, rand.Text(), func(opts ...distlock.Option) (*distlock.Client, error) {
			return newClient(connect(t, o), opts...)
		})
	}
	provider := func() (string, string) {
		password, _ := os.ReadFile(file)
		return user, string(password)
	}
	fixed := []*backendtest.Candidate{withURL(":old@" + addr), withOptions(&redis.Options{Addr: addr, Username: user, Password: "old"})}
	changing := []*backendtest.Candidate{withURL("@" + addr + "?password_file=" + file), withOptions(&redis.Options{Addr: addr, CredentialsProvider: provider})}
	refused := func(err error) {
		if !errors.Is(err, driver.ErrLogin) {
			t.Errorf("%v, want a refused login", err)
		}
	}

	expect.NoError(t, admin.ACLSetUser(t.Context(), user, "resetpass", ">new").Err())
	expect.NoError(t, admin.ClientKillByFilter(t.Context(), "USER", user).Err())
	for _, c := range changing {
		refused(c.KeepsTrying())
	}
	expect.NoError(t, os.WriteFile(file, []byte("new"), 0o600))
	for _, c := range changing {
		c.Leads()
	}
	for _, c := range fixed {
		refused(c.Returns())
	}
}
