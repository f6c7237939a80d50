// Package redisfence fences data in Redis: it makes the late write of a former lock holder
// fail. Package fence explains the idea, and docs/deploying/redis.md has the ACL rules.
package redisfence

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
)

//go:embed claim.lua
var source string

var script = redis.NewScript(source)

// Fence fences data in Redis. The zero value is ready to use. It keeps a key for each lock
// name, without an expiry. If Redis evicts that key, or loses it in a failover, the latest claim
// is forgotten. Package fence says when you can delete a key.
//
// Do not use a redis.Ring or a redis.MultiDBClient. They can turn to a server that lacks the
// latest claim, and Claim cannot tell which client has made its transaction.
type Fence struct {
	Prefix     string // the first part of the keys. Default: distlock-fence
	Generation uint32 // see package fence. Default: 0
}

// Claim claims the data of the lock name with token for one call of tx.TxPipelined. Call it in
// the function that you pass to Watch, before that reads anything, and again before another
// TxPipelined. If a later holder has claimed the data, the error matches [fence.ErrStale]. After
// any error, tx is closed, so that nothing can be written without a claim.
//
// If a later holder claims the data before the write, TxPipelined fails with
// redis.TxFailedErr. As always after this error, repeat the transaction: Claim then says why.
//
// The claim is stored even if no write follows. Read through tx: a replica or a cache may
// still have data from before the claim.
//
// In a Redis Cluster, the hash tag of your keys must be the lock's name, as in
// "balance:{account/7}".
func (f Fence) Claim(ctx context.Context, tx *redis.Tx, name string, token distlock.Token) error {
	err := f.claim(ctx, tx, name, token)
	if err != nil {
		_ = tx.Close(ctx)
	}
	return err
}

func (f Fence) claim(ctx context.Context, tx *redis.Tx, name string, token distlock.Token) error {
	if err := claim.Check(name, token); err != nil {
		return err
	}
	key := cmp.Or(f.Prefix, "distlock-fence") + ":{" + name + "}"
	ours := claim.Claim{Generation: f.Generation, Token: token}
	latest, err := raise(ctx, tx, key, ours)
	if err != nil {
		return fmt.Errorf("fence: claim %q: %w", name, err)
	}
	if latest == ours {
		return nil
	}
	return &fence.StaleError{
		Name: name, Token: token, Generation: f.Generation,
		LatestToken: latest.Token, LatestGeneration: latest.Generation,
	}
}

// raise stores ours unless key has a later claim, and watches key. It returns the claim that
// stands.
func raise(ctx context.Context, tx *redis.Tx, key string, ours claim.Claim) (claim.Claim, error) {
	// The script must run before WATCH: Redis also counts changes by the same connection.
	if run := script.Run(ctx, tx, []string{key}, ours.String()); run.Err() != nil || run.Val() != int64(1) {
		return claim.Claim{}, failure(run)
	}
	if watch := tx.Watch(ctx, key); watch.Err() != nil || watch.Val() != "OK" {
		return claim.Claim{}, failure(watch)
	}
	get := tx.Get(ctx, key)
	if get.Err() != nil {
		return claim.Claim{}, failure(get)
	}
	latest, err := claim.Parse(get.Val())
	if err == nil && ours.After(latest) {
		return claim.Claim{}, claim.ErrNotStored
	}
	return latest, err
}

// failure returns the error for a command that lacks the expected reply. It is never redis.Nil:
// callers would think that a key of theirs is missing.
func failure(cmd redis.Cmder) error {
	if err := cmd.Err(); err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	return fmt.Errorf("unexpected reply to %s", cmd.Name())
}
