package etcdfence_test

import (
	"errors"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"example.com/distlock/fence"
	"example.com/distlock/fence/etcdfence"
	"example.com/distlock/internal/harness/testbed"
)

// The permission for the locks does not cover the fence. The error names the one that does.
func TestPermission(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	server := testbed.Etcd(t, 1, testbed.Own(), testbed.EtcdArgs("--bcrypt-cost=4")) // for quick logins
	login := func(user, password string) *clientv3.Client {
		c, err := clientv3.New(clientv3.Config{Endpoints: server.Addrs(), Logger: zap.NewNop(), Username: user, Password: password})
		must(t, err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	check := func(_ any, err error) { t.Helper(); must(t, err) }
	anybody := login("", "")
	for _, name := range []string{"root", "app"} {
		check(anybody.RoleAdd(ctx, name))
		check(anybody.UserAdd(ctx, name, "pw"))
		check(anybody.UserGrantRole(ctx, name, name))
	}
	check(anybody.AuthEnable(ctx))
	root := login("root", "pw")
	grant := func(prefix string, access clientv3.PermissionType) {
		check(root.RoleGrantPermission(ctx, "app", prefix, clientv3.GetPrefixRangeEnd(prefix), access))
	}
	const read, readWrite = clientv3.PermissionType(clientv3.PermRead), clientv3.PermissionType(clientv3.PermReadWrite)

	grant("distlock/", readWrite)
	var f etcdfence.Fence
	_, err := f.Claim(ctx, login("app", "pw"), "n", 2)
	const advice = `readwrite permission for the prefix "distlock-fence/"`
	if !errors.Is(err, rpctypes.ErrPermissionDenied) || !strings.Contains(err.Error(), advice) {
		t.Errorf("got %v, want ErrPermissionDenied with %q", err, advice)
	}

	// etcd 3.5.13 and 3.6.5 check no permissions in nested transactions.
	grant("distlock-fence/", read)
	if _, err := f.Claim(ctx, login("app", "pw"), "n", 2); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("the claim of a user who may only read returned %v, want ErrPermissionDenied", err)
	}

	grant("distlock-fence/", readWrite)
	app := login("app", "pw")
	stands, err := f.Claim(ctx, app, "n", 2)
	must(t, err)
	if resp, err := app.Txn(ctx).If(stands).Commit(); err != nil || !resp.Succeeded {
		t.Errorf("the claim does not stand: %v", err)
	}
	if _, err := f.Claim(ctx, app, "n", 1); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the late claim returned %v, want ErrStale", err)
	}
}
