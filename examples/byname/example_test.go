// Package byname_test puts distlock behind an interface that locks and unlocks by name.
// Run it with go test -v ./examples/byname.
package byname_test

import (
	"context"
	"errors"
	"fmt"
	"sync"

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
	ctx, store := context.Background(), membackend.NewStore()
	client, _ := membackend.New(store)
	defer client.Close()
	var locker NameLocker = &byName{client: client, held: map[string][]*distlock.Lock{}}

	fmt.Println("first:", locker.Lock(ctx, "report"))
	store.Revoke("report") // the server takes the lock away
	fmt.Println("second:", locker.Lock(ctx, "report"))
	fmt.Println("first has lost it:", errors.Is(locker.Unlock("report"), distlock.ErrLost))
	fmt.Println("second releases it:", locker.Unlock("report"))
	fmt.Println(locker.Unlock("report"))
	// Output:
	// first: <nil>
	// second: <nil>
	// first has lost it: true
	// second releases it: <nil>
	// distlock: lock is not held
}
