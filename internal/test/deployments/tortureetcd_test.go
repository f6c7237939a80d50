//go:build deployments && linux

package deployments

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/test/torture"
)

func (d etcdDeployment) target(t *testing.T) torture.Target {
	_, err := d.root.Delete(t.Context(), etcdPrefix+"lock/", clientv3.WithPrefix()) // a restore has brought one back
	must(t, err)
	faults := append(d.memberFaults(), torture.Fault{Kind: "history compacted", Lane: "history", Cause: d.compact})
	if d.login != anonymous { // in this lane, no change is repeated after a timeout, to take effect later
		faults = append(faults, torture.Fault{Kind: "permission revoked", Lane: "servers", Cause: d.revokeRole})
	}
	if d.login == byPassword {
		faults = append(faults, torture.Fault{Kind: "password changed", Lane: "servers", Cause: d.changePassword})
	}
	if slices.Contains(d.cluster.Servers()[0].Settings(), quotaArgs[0]) {
		full := torture.Fault{Kind: "quota reached", Lane: "servers", Cause: func(s *torture.Step) {
			d.fill(s.T)
			s.Wait()
			d.repair(s.T)
		}}
		faults = append(faults, full, full, full) // no other deployment has it
	}
	// A new leader starts all leases again.
	return torture.Target{URL: d.url(t), Servers: d.cluster.Addrs(), TTL: tortureTTL, Faults: faults, Recovery: tortureTTL, Leftovers: d.leftovers}
}

func (d etcdDeployment) compact(s *torture.Step) {
	insist(s.T, "compacting", func() error {
		ctx := briefly(s.T)
		now, err := d.root.Get(ctx, etcdPrefix)
		if err != nil {
			return err
		}
		s.Describe("to revision %d", now.Header.Revision)
		if _, err = d.root.Compact(ctx, now.Header.Revision); errors.Is(err, rpctypes.ErrCompacted) {
			return nil
		}
		return err
	})
}

func (d etcdDeployment) revokeRole(s *torture.Step) {
	s.Voids(torture.Retries)
	root := connectEtcd(s.T, d.config(rootUser))
	_, err := root.UserRevokeRole(s.T.Context(), appUser.name, lockRole)
	must(s.T, err)
	s.Wait()
	_, err = root.UserGrantRole(s.T.Context(), appUser.name, lockRole)
	must(s.T, err)
}

func (d etcdDeployment) changePassword(s *torture.Step) {
	s.Voids(torture.Retries)
	root := connectEtcd(s.T, d.config(rootUser))
	_, err := root.UserChangePassword(s.T.Context(), appUser.name, "another")
	must(s.T, err)
	s.Wait()
	_, err = root.UserChangePassword(s.T.Context(), appUser.name, appUser.password)
	must(s.T, err)
}

func (d etcdDeployment) leftovers(t *testing.T) (left []string) {
	keys, err := d.root.Get(t.Context(), etcdPrefix, clientv3.WithPrefix(), clientv3.WithKeysOnly())
	must(t, err)
	for _, kv := range keys.Kvs {
		if key := strings.TrimPrefix(string(kv.Key), etcdPrefix); key != "version" && !strings.HasPrefix(key, "done/") {
			left = append(left, fmt.Sprintf("%s with the lease %x", kv.Key, kv.Lease))
		}
	}
	return left
}
