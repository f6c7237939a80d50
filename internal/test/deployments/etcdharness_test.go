//go:build deployments

package deployments

import (
	"crypto/rand"
	"errors"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/conformance"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/internal/lib/pathname"
	"example.com/distlock/internal/test/backendtest"
)

// etcdHarness runs conformance cases on a deployment of etcdbackend.
type etcdHarness struct {
	backendtest.Network
	d      etcdDeployment
	prefix string
}

// etcdAuthHarness adds the cases that need users.
type etcdAuthHarness struct{ *etcdHarness }

var (
	_ conformance.Expirer     = (*etcdHarness)(nil)
	_ conformance.Partitioner = (*etcdHarness)(nil)
	_ conformance.Delayer     = (*etcdHarness)(nil)
	_ conformance.Revoker     = etcdAuthHarness{}
)

func (d etcdDeployment) harness(*testing.T) conformance.Harness {
	h := &etcdHarness{d: d, prefix: etcdPrefix + rand.Text() + "/"} // the user's permission covers these keys
	if d.login == anonymous {
		return h
	}
	return etcdAuthHarness{h}
}

func (h *etcdHarness) Capabilities() driver.Capabilities { return h.d.caps }

func (h *etcdHarness) NewClient(t testing.TB, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	return h.newClient(t, appUser, opts)
}

// newClient connects each Client through its own proxies.
func (h *etcdHarness) newClient(t testing.TB, u user, opts []distlock.Option) *distlock.Client {
	t.Helper()
	r, config := newRoutes(t, h.d.entrances()), h.d.config(u)
	for i, addr := range config.Endpoints {
		config.Endpoints[i] = r[addr].Addr()
	}
	c, err := etcdbackend.New(connectEtcd(t, config), &etcdbackend.Options{Prefix: h.prefix}, opts...)
	must(t, err)
	h.Add(c, r.proxies()...)
	return c
}

// Expire revokes the holder's lease.
func (h *etcdHarness) Expire(t testing.TB, name string) {
	t.Helper()
	queue, err := h.d.root.Get(t.Context(), h.prefix+"lock/"+pathname.Escape(name)+"/", clientv3.WithFirstCreate()...)
	must(t, err)
	for _, holder := range queue.Kvs { // on a busy machine, the lock may have expired by itself
		if _, err := h.d.root.Revoke(t.Context(), clientv3.LeaseID(holder.Lease)); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
			must(t, err)
		}
	}
}

// NewRevocableClient revokes by deleting the user, which works for certificates too.
func (h etcdAuthHarness) NewRevocableClient(t testing.TB, opts ...distlock.Option) (*distlock.Client, func()) {
	t.Helper()
	u := user{rand.Text(), rand.Text()}
	h.d.addUser(t, h.d.root, u, lockRole)
	return h.newClient(t, u, opts), func() {
		_, err := h.d.root.UserDelete(t.Context(), u.name)
		must(t, err)
	}
}
