package membackend_test

import (
	"context"
	"errors"
	"fmt"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// Revoke lets a test check that a function stops when it loses its lock.
func ExampleStore_Revoke() {
	store := membackend.NewStore()
	client, err := membackend.New(store)
	if err != nil {
		panic(err)
	}
	defer client.Close()

	err = distlock.Do(context.Background(), client, "report", func(ctx context.Context, _ *distlock.Lock) error {
		store.Revoke("report")
		<-ctx.Done()
		return context.Cause(ctx)
	})
	fmt.Println(errors.Is(err, distlock.ErrLost))
	// Output: true
}

// Two Clients on one Store behave like two processes.
func ExampleNew() {
	ctx, store := context.Background(), membackend.NewStore()
	ours, _ := membackend.New(store)
	defer ours.Close()
	theirs, _ := membackend.New(store, distlock.WithMetadata("web-2"))
	defer theirs.Close()

	lock, _ := theirs.Lock(ctx, "report")
	defer lock.Unlock()
	_, err := ours.TryLock(ctx, "report")
	fmt.Println(err)
	// Output: memory trylock "report": distlock: lock is held by "web-2"
}
