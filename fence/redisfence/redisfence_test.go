package redisfence_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
	"example.com/distlock/fence/internal/fencetest"
	"example.com/distlock/fence/redisfence"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestFence(t *testing.T) {
	server := connect(t)
	locks, err := redisbackend.New(server, nil)
	must(t, err)
	defer locks.Close()
	fencetest.Run(t, locks, func(t *testing.T) fencetest.Store { return newStore(t, server) })
}

func TestDocumentedRules(t *testing.T) {
	admin, user := connect(t), testbed.Name(t)
	rules := append([]string{"on", ">pw", "~balance"}, redistest.DocumentedRules(t, "fence")...)
	must(t, admin.ACLSetUser(t.Context(), user, rules...).Err())
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr(), Username: user, Password: "pw"})
	defer c.Close()
	s := &store{UniversalClient: c, balance: "balance"}
	must(t, s.Update(t.Context(), user, claim.Claim{Token: 2}, func(int) int { return 100 }))
	if err := s.Update(t.Context(), user, claim.Claim{Token: 1}, func(int) int { return 1 }); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the late write returned %v, want ErrStale", err)
	}
}

func connect(t testing.TB) *redis.Client {
	c := redis.NewClient(&redis.Options{Addr: testbed.Redis(t).Addr()})
	t.Cleanup(func() { c.Close() })
	return c
}

// A store is a fencetest.Store in Redis.
type store struct {
	redis.UniversalClient
	prefix  string
	balance string // key
}

func newStore(t *testing.T, c redis.UniversalClient) *store {
	prefix := testbed.Name(t)
	return &store{c, prefix, prefix + ":balance"}
}

func (s *store) Update(ctx context.Context, name string, c claim.Claim, change func(int) int) error {
	for {
		err := s.Watch(ctx, func(tx *redis.Tx) error {
			if c != (claim.Claim{}) {
				f := redisfence.Fence{Prefix: s.prefix, Generation: c.Generation}
				if err := f.Claim(ctx, tx, name, c.Token); err != nil {
					return err
				}
			}
			balance, err := tx.Get(ctx, s.balance).Int()
			if err != nil && !errors.Is(err, redis.Nil) {
				return err
			}
			balance = change(balance)
			_, err = tx.TxPipelined(ctx, func(p redis.Pipeliner) error {
				return p.Set(ctx, s.balance, balance, 0).Err()
			})
			return err
		}, s.balance)
		if !errors.Is(err, redis.TxFailedErr) {
			return err
		}
	}
}

func (s *store) Prune(ctx context.Context, generation uint32) (deleted int, err error) {
	keys := s.Scan(ctx, 0, s.prefix+":{*", 0).Iterator()
	for key := range keys.Vals(ctx) {
		n, err := s.Eval(ctx, fencetest.Recipe("lua"), []string{key}, fmt.Sprintf("%010d", generation)).Int()
		if err != nil {
			return 0, err
		}
		deleted += n
	}
	return deleted, keys.Err()
}

func TestNoWriteWithoutAClaim(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	must(t, s.Update(ctx, "n", claim.Claim{Token: 2}, func(int) int { return 100 }))
	for _, token := range []distlock.Token{0, 1} {
		err := c.Watch(ctx, func(tx *redis.Tx) error {
			if err := (redisfence.Fence{Prefix: s.prefix}).Claim(ctx, tx, "n", token); err == nil {
				t.Fatalf("token %v was accepted", token)
			}
			_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, s.balance, 0, 0).Err() })
			return err
		})
		if !errors.Is(err, redis.ErrClosed) {
			t.Errorf("write after a failed claim: %v, want ErrClosed", err)
		}
	}
	if got := c.Get(ctx, s.balance).Val(); got != "100" {
		t.Errorf("the balance is %s, want 100", got)
	}
}

func TestClaimOutlivesARead(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	must(t, c.Watch(ctx, func(tx *redis.Tx) error { // ends without EXEC
		return redisfence.Fence{Prefix: s.prefix}.Claim(ctx, tx, "n", 2)
	}))
	if err := s.Update(ctx, "n", claim.Claim{Token: 1}, func(int) int { return 1 }); !errors.Is(err, fence.ErrStale) {
		t.Errorf("the late write returned %v, want ErrStale", err)
	}
}

// EXEC ends the claim, so each write needs one of its own.
func TestClaimForEachWrite(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	f := redisfence.Fence{Prefix: s.prefix}
	err := c.Watch(ctx, func(tx *redis.Tx) error {
		for balance := 1; ; balance++ {
			if err := f.Claim(ctx, tx, "n", 2); err != nil {
				return err
			}
			if balance == 3 { // the next holder comes between the claim and the write
				must(t, s.Update(ctx, "n", claim.Claim{Token: 3}, func(int) int { return 100 }))
			}
			_, err := tx.TxPipelined(ctx, func(p redis.Pipeliner) error { return p.Set(ctx, s.balance, balance, 0).Err() })
			if err != nil {
				return err
			}
		}
	})
	if got := c.Get(ctx, s.balance).Val(); !errors.Is(err, redis.TxFailedErr) || got != "100" {
		t.Errorf("the late write returned %v, and the balance is %s, want TxFailedErr and 100", err, got)
	}
}

func TestCluster(t *testing.T) {
	tier.Slow(t)
	ctx := t.Context()
	node := testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--cluster-enabled", "yes", "--appendonly", "no"))
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{node.Addr()}})
	defer c.Close()
	direct := redis.NewClient(&redis.Options{Addr: node.Addr()})
	defer direct.Close()
	must(t, direct.ClusterAddSlotsRange(ctx, 0, 16383).Err())
	for end := time.Now().Add(30 * time.Second); !strings.Contains(direct.ClusterInfo(ctx).Val(), "cluster_state:ok"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("the cluster does not start")
		}
	}
	s := &store{c, "fence", "balance:{account/7}"}
	must(t, s.Update(ctx, "account/7", claim.Claim{Token: 2}, func(int) int { return 100 }))
	if err := s.Update(ctx, "account/7", claim.Claim{Token: 1}, func(int) int { return 0 }); !errors.Is(err, fence.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
	keys := direct.Keys(ctx, "*").Val()
	if len(keys) != 2 || direct.ClusterKeySlot(ctx, keys[0]).Val() != direct.ClusterKeySlot(ctx, keys[1]).Val() {
		t.Errorf("the keys %q are not in one slot", keys)
	}
}

func TestForeignValue(t *testing.T) {
	ctx, c := t.Context(), connect(t)
	s := newStore(t, c)
	must(t, c.Set(ctx, s.prefix+":{n}", "x", 0).Err())
	if err := s.Update(ctx, "n", claim.Claim{Token: 1}, func(int) int { return 1 }); err == nil {
		t.Error("claimed although the key holds a foreign value")
	}
}

var must = expect.NoError
