//go:build deployments

package deployments

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// etcdLogin is how etcd learns who a client is. Unless it is anonymous, the Clients are appUser, who
// may only read and write the keys under etcdPrefix.
type etcdLogin int

const (
	anonymous etcdLogin = iota
	byPassword
	byCertificate
)

var rootUser = user{"root", "root-password"}

const lockRole = "locks"

func (d etcdDeployment) enableAuth(t testing.TB) {
	ctx, cli := t.Context(), connectEtcd(t, d.config(rootUser))
	for _, role := range []string{"root", lockRole} {
		_, err := cli.RoleAdd(ctx, role)
		must(t, err)
	}
	_, err := cli.RoleGrantPermission(ctx, lockRole, etcdPrefix, clientv3.GetPrefixRangeEnd(etcdPrefix), clientv3.PermissionType(clientv3.PermReadWrite))
	must(t, err)
	d.addUser(t, cli, rootUser, "root")
	d.addUser(t, cli, appUser, lockRole)
	_, err = cli.AuthEnable(ctx)
	must(t, err)
}

func (d etcdDeployment) addUser(t testing.TB, root *clientv3.Client, u user, role string) {
	t.Helper()
	if d.login == byCertificate {
		u.password = ""
	}
	_, err := root.UserAddWithOptions(t.Context(), u.name, u.password, &clientv3.UserAddOptions{NoPassword: u.password == ""})
	must(t, err)
	_, err = root.UserGrantRole(t.Context(), u.name, role)
	must(t, err)
}
