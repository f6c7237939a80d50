// Package etcdfence fences data in etcd: it makes the late write of a former lock holder
// fail. Package fence explains the idea.
//
// With authentication, the user needs read and write permission for the keys that begin with
// Fence.Prefix and a slash. The default prefix is not under that of the locks, so grant it too:
//
//	etcdctl role grant-permission ROLE --prefix readwrite distlock-fence/
package etcdfence

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
)

// Fence fences data in etcd. The zero value is ready to use. It keeps a key for each lock
// name, without a lease. Package fence says when you can delete one.
type Fence struct {
	Prefix     string // the first part of the keys. Default: distlock-fence
	Generation uint32 // see package fence. Default: 0
}

// Claim claims the data of the lock name with token. It returns the condition that the claim
// still stands. Call it before you read anything, and put the condition into the If of the
// transaction that writes. If a later holder has claimed the data, the error matches
// [fence.ErrStale].
//
// If a later holder claims the data before the write, the condition is false. Then repeat
// everything: Claim says why. After an error, too, the condition is false unless the claim
// stands.
//
// The claim is stored even if no write follows. Do not read with WithSerializable or from a
// cache: both may return data from before the claim.
func (f Fence) Claim(ctx context.Context, kv clientv3.KV, name string, token distlock.Token) (clientv3.Cmp, error) {
	prefix := cmp.Or(f.Prefix, "distlock-fence") + "/"
	key := prefix + name
	ours := claim.Claim{Generation: f.Generation, Token: token}
	// etcd has no open transaction that an error could end. So errors come with this condition too, and a
	// caller that overlooks one cannot commit.
	stands := clientv3.Compare(clientv3.Value(key), "=", ours.String())
	if err := claim.Check(name, token); err != nil {
		return stands, err
	}
	latest, err := raise(ctx, kv, key, ours)
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		return stands, fmt.Errorf("fence: claim %q: the etcd user needs readwrite permission for the prefix %q: %w", name, prefix, err)
	}
	if err != nil {
		return stands, fmt.Errorf("fence: claim %q: %w", name, err)
	}
	if latest == ours {
		return stands, nil
	}
	return stands, &fence.StaleError{
		Name: name, Token: token, Generation: f.Generation,
		LatestToken: latest.Token, LatestGeneration: latest.Generation,
	}
}

// raise stores ours unless key has a later claim. It returns the claim that stands.
func raise(ctx context.Context, kv clientv3.KV, key string, ours claim.Claim) (claim.Claim, error) {
	// A value outside the range from the lowest claim to ours is a later claim or foreign data.
	lowest, put := claim.Claim{}.String(), clientv3.OpPut(key, ours.String())
	replace := clientv3.OpTxn(
		[]clientv3.Cmp{
			clientv3.Compare(clientv3.Value(key), ">", lowest),
			clientv3.Compare(clientv3.Value(key), "<", ours.String()+"\x00"), // at most ours
		},
		[]clientv3.Op{put},
		[]clientv3.Op{clientv3.OpGet(key)})
	// A comparison with the value of a missing key is false. One put must not be nested: etcd 3.5.13
	// and 3.6.5 overlook nested puts when they check permissions and their quota.
	resp, err := kv.Txn(ctx).If(clientv3.Compare(clientv3.Value(key), "!=", lowest)).Then(replace).Else(put).Commit()
	if err != nil {
		return claim.Claim{}, err
	}
	txn := (*pb.TxnResponse)(resp)
	if len(txn.GetResponses()) == 1 && txn.Succeeded {
		txn = txn.Responses[0].GetResponseTxn()
	}
	if len(txn.GetResponses()) != 1 {
		return claim.Claim{}, claim.ErrNotStored
	}
	op, stored := txn.Responses[0], !resp.Succeeded || txn.Succeeded
	if stored && op.GetResponsePut() != nil {
		return ours, nil
	}
	if found := op.GetResponseRange().GetKvs(); !stored && len(found) == 1 {
		latest, err := claim.Parse(string(found[0].GetValue()))
		if err != nil || latest.After(ours) {
			return latest, err
		}
	}
	return claim.Claim{}, claim.ErrNotStored
}
