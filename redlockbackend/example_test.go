package redlockbackend_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/redlockbackend"
)

func Example() {
	var clients []redis.UniversalClient
	for _, addr := range []string{"redis1:6379", "redis2:6379", "redis3:6379", "redis4:6379", "redis5:6379"} {
		c := redis.NewClient(&redis.Options{Addr: addr, DialTimeout: time.Second, ReadTimeout: time.Second})
		defer c.Close()
		clients = append(clients, c)
	}

	client, err := redlockbackend.New(clients, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	err = distlock.Do(context.Background(), client, "invoices/2024", func(ctx context.Context, lk *distlock.Lock) error {
		// ctx ends if the lock is lost. Send lk.Token() with each write, so that the
		// database can refuse writes of an earlier holder.
		fmt.Println("token", lk.Token())
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}

// If too few nodes agree, the error says which nodes have failed.
func ExampleQuorumError() {
	node := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", MaxRetries: -1, DialerRetries: 1}) // there is no server
	defer node.Close()

	client, err := redlockbackend.New([]redis.UniversalClient{node}, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	lock, err := client.TryLock(context.Background(), "invoices/2024")
	if err == nil {
		defer lock.Unlock()
	}
	if q, ok := errors.AsType[*redlockbackend.QuorumError](err); ok {
		fmt.Printf("%d of %d nodes agreed, %d needed\n", q.Agreed, q.Nodes, q.Quorum)
		for _, n := range q.Failed {
			fmt.Println(n.Node)
		}
	}
	// Output:
	// 0 of 1 nodes agreed, 1 needed
	// node 1 (127.0.0.1:1)
}
