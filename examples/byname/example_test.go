// Package byname_test puts distlock behind an interface that locks and unlocks by name.
// Run it with go test -v ./examples/byname.
package byname_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// NameLocker is the interface that the program already has.
type NameLocker interface {
	Lock(ctx context.Context, name string) error
	Unlock(name string) error
}

// byName implements NameLocker. It keeps each handle until its Unlock.
type byName struct {
	client distlock.Locker

	mu   sync.Mutex
	held map[string][]*distlock.Lock // oldest first; all but the last have been lost
}

func (b *byName) Lock(ctx context.Context, name string) error {
	lock, err := b.client.Lock(ctx, name)
	if err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held[name] = append(b.held[name], lock)
	return nil
}

// Unlock cannot tell who calls it. It takes the oldest handle, so that a goroutine that has lost
// its lock does not release that of its successor. If the successor finishes first, it gets the
// error of that loss, and its lock stays held until the other goroutine has called Unlock too.
func (b *byName) Unlock(name string) error {
	var lock *distlock.Lock // for nil, Unlock returns ErrNotHeld
	b.mu.Lock()
	if held := b.held[name]; len(held) > 0 {
		lock, b.held[name] = held[0], held[1:]
	}
	if len(b.held[name]) == 0 {
		delete(b.held, name)
	}
	b.mu.Unlock()
	return lock.Unlock()
}

// A program that locks and unlocks by name can keep its interface. Its work then has no fencing token,
// and does not learn of a loss while it runs.
func Example() {
	client, _ := membackend.New(membackend.NewStore())
	defer client.Close()
	var locker NameLocker = &byName{client: client, held: map[string][]*distlock.Lock{}}

	fmt.Println(locker.Lock(context.Background(), "report"))
	fmt.Println(locker.Unlock("report"))
	fmt.Println(locker.Unlock("report"))
	// Output:
	// <nil>
	// <nil>
	// distlock: lock is not held
}

// The successor waits for the safety margin, since the first holder has not unlocked. So this runs in virtual time.
func TestLateUnlockSparesTheSuccessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := membackend.NewStore()
		client, _ := membackend.New(store)
		defer client.Close()
		var locker NameLocker = &byName{client: client, held: map[string][]*distlock.Lock{}}

		if err := locker.Lock(t.Context(), "report"); err != nil {
			t.Fatal(err)
		}
		store.Revoke("report") // the server takes the lock away
		if err := locker.Lock(t.Context(), "report"); err != nil {
			t.Fatal(err)
		}
		if err := locker.Unlock("report"); !errors.Is(err, distlock.ErrLost) {
			t.Errorf("the first holder got %v, want ErrLost", err)
		}
		if err := locker.Unlock("report"); err != nil {
			t.Errorf("its successor got %v", err)
		}
	})
}
