package etcdbackend

import (
	"slices"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/tier"
)

// TestConformanceWithCredentials runs the cases that revoke credentials.
func TestConformanceWithCredentials(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, c := range conformance.Cases() {
		if slices.Contains(c.Missing(nil), "Revoker") {
			t.Run(c.Name, func(t *testing.T) {
				t.Parallel()
				cluster, root := withAuth(t)
				c.Run(t, &authHarness{cluster.Addrs(), root})
			})
		}
	}
}

// An authHarness runs one case on a server from withAuth.
type authHarness struct {
	addrs []string
	root  *clientv3.Client
}

func (h *authHarness) Capabilities() driver.Capabilities { return capabilities }

func (h *authHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	return h.login(t, "root", opts)
}

// NewRevocableClient revokes by a change of the password, which also invalidates the user's tokens.
func (h *authHarness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	return h.login(t, "u", opts), func() {
		if _, err := h.root.UserChangePassword(t.Context(), "u", "new"); err != nil {
			t.Fatal(err)
		}
	}
}

func (h *authHarness) login(t testing.TB, user string, opts []distlock.Option) *distlock.Client {
	t.Helper()
	l, err := New(connect(t, h.addrs, nil, as(user)), &Options{Prefix: "x/"}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return l
}
