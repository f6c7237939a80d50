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

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

// smallQuota is quick enough to fill before each fault.
var smallQuota = fmt.Sprint("--quota-backend-bytes=", quota/4)

// noSnapshots lets a member catch up from the log. After a snapshot, etcd still compares its quota with the
// database that it has replaced. If that was full, the member raises the alarm again after each repair.
const noSnapshots = "--snapshot-catchup-entries=500000"

func (d etcdDeployment) target(t *testing.T) torture.Target {
	_, err := d.root.Delete(t.Context(), etcdPrefix+"lock/", clientv3.WithPrefix()) // a restore has brought one back
	must(t, err)
	faults, ttl := d.memberFaults(), tortureTTL
	switch settings := d.cluster.Servers()[0].Settings(); {
	case slices.Contains(settings, smallQuota):
		faults, ttl = d.faultsWhileFull(), outlastingTTL
	case slices.Contains(settings, quotaArgs[0]):
		full := d.whileFull(torture.Fault{Kind: "time", Lane: "servers", Cause: (*torture.Step).Wait})
		faults = append(faults, full, full, full)
	}
	faults = append(faults, torture.Fault{Kind: "history compacted", Lane: "history", Cause: d.compact})
	if d.login != anonymous { // in this lane, no change is repeated after a timeout, to take effect later
		faults = append(faults, torture.Fault{Kind: "permission revoked", Lane: "servers", Cause: d.revokeRole})
	}
	if d.login == byPassword {
		faults = append(faults, torture.Fault{Kind: "password changed", Lane: "servers", Cause: d.changePassword})
	}
	// A new leader starts all leases again.
	return torture.Target{URL: d.url(t), Servers: testbed.Addrs(d.entrances()), TTL: ttl, Faults: faults, Recovery: ttl, Leftovers: d.leftovers}
}

// faultsWhileFull returns the faults of the members, each of which hits a cluster at its quota.
func (d etcdDeployment) faultsWhileFull() []torture.Fault {
	frozen := freezeServers("leader frozen", "servers", func(s *torture.Step) []*testbed.Server { return []*testbed.Server{d.cluster.Leader(s.T)} })
	faults := favor(d.recovering(frozen), d.memberFaults())
	for i, f := range faults {
		faults[i] = d.whileFull(f)
	}
	return faults
}

// whileFull fills the cluster before f, and repairs it afterwards. That needs all members, so the quota
// cannot have its own lane.
func (d etcdDeployment) whileFull(f torture.Fault) torture.Fault {
	cause := f.Cause
	f.Kind += " at the quota"
	f.Cause = func(s *torture.Step) {
		d.fill(s.T)
		cause(s)
		d.repair(s.T)
	}
	return f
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
