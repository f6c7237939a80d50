package etcdfence_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"example.com/distlock"
	"example.com/distlock/etcdbackend"
	"example.com/distlock/fence"
	"example.com/distlock/fence/etcdfence"
	"example.com/distlock/fence/internal/claim"
	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestFence(t *testing.T) {
	server := connect(t)
	locks, err := etcdbackend.New(server, nil, distlock.WithTTL(60e9))
	must(t, err)
	defer locks.Close()
	fencetest.Run(t, locks, func(t *testing.T) fencetest.Store { return newStore(t, server) })
}

func connect(t testing.TB, opts ...grpc.DialOption) *clientv3.Client {
	c, err := clientv3.New(clientv3.Config{Endpoints: testbed.Etcd(t, 1).Addrs(), Logger: zap.NewNop(), DialOptions: opts})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// A store is a fencetest.Store in etcd.
type store struct {
	clientv3.KV
	prefix  string
	balance string // key
}

func newStore(t *testing.T, c clientv3.KV) *store {
	prefix := testbed.Name(t)
	return &store{c, prefix, prefix + "-balance"}
}

func (s *store) Update(ctx context.Context, name string, c claim.Claim, change func(int) int) error {
	for {
		var stands []clientv3.Cmp
		if c != (claim.Claim{}) {
			f := etcdfence.Fence{Prefix: s.prefix, Generation: c.Generation}
			cmp, err := f.Claim(ctx, s, name, c.Token)
			if err != nil {
				return err
			}
			stands = append(stands, cmp)
		}
		resp, err := s.Get(ctx, s.balance)
		if err != nil {
			return err
		}
		balance := 0
		if len(resp.Kvs) > 0 {
			if balance, err = strconv.Atoi(string(resp.Kvs[0].Value)); err != nil {
				return err
			}
		}
		put := clientv3.OpPut(s.balance, strconv.Itoa(change(balance)))
		txn, err := s.Txn(ctx).If(stands...).Then(put).Commit()
		if err != nil || txn.Succeeded {
			return err
		}
	}
}

func (s *store) Prune(ctx context.Context, generation uint32) (deleted int, err error) {
	all, err := s.Get(ctx, s.prefix+"/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return 0, err
	}
	for _, kv := range all.Kvs {
		key := string(kv.Key)
		old := clientv3.Compare(clientv3.Value(key), "<", fmt.Sprintf("%010d", generation))
		resp, err := s.Txn(ctx).If(old).Then(clientv3.OpDelete(key)).Commit()
		if err != nil {
			return 0, err
		}
		if resp.Succeeded {
			deleted++
		}
	}
	return deleted, nil
}

func TestNoWriteWithoutAClaim(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	must(t, s.Update(ctx, "n", claim.Claim{Token: 2}, func(int) int { return 100 }))
	for _, token := range []distlock.Token{0, 1} {
		stands, err := etcdfence.Fence{Prefix: s.prefix}.Claim(ctx, c, "n", token)
		if err == nil {
			t.Fatalf("token %v was accepted", token)
		}
		resp, err := c.Txn(ctx).If(stands).Then(clientv3.OpPut(s.balance, "0")).Commit()
		must(t, err)
		if resp.Succeeded {
			t.Errorf("token %v: write after a failed claim", token)
		}
	}
}

func TestClaimOutlivesARead(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	_, err := etcdfence.Fence{Prefix: s.prefix}.Claim(ctx, c, "n", 2) // no write follows
	must(t, err)
	if err := s.Update(ctx, "n", claim.Claim{Token: 1}, func(int) int { return 1 }); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the late write returned %v, want ErrStale", err)
	}
}

func TestForeignValue(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	_, err := c.Put(ctx, s.prefix+"/n", "x")
	must(t, err)
	if err := s.Update(ctx, "n", claim.Claim{Token: 1}, func(int) int { return 1 }); err == nil {
		t.Error("claimed although the key holds a foreign value")
	}
}

var must = expect.NoError
