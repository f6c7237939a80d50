//go:build compat

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"
	_ "github.com/lib/pq"
	_ "github.com/ncruces/go-sqlite3/driver"
	"github.com/redis/go-redis/v9"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/fence/etcdfence"
	"example.com/distlock/fence/pgxfence"
	"example.com/distlock/fence/redisfence"
)

// A claim is a request to a fence: a quoted name, a generation and a token.
type claim struct {
	name       string
	generation uint32
	token      distlock.Token
}

func serveFence(store string, addrs []string) error {
	submit, err := openFence(store, addrs)
	if err != nil {
		return err
	}
	return serve(func(ctx context.Context, request string) (string, error) {
		var c claim
		if _, err := fmt.Sscanf(request, "%q %d %d", &c.name, &c.generation, &c.token); err != nil {
			return "", err
		}
		err := submit(ctx, c)
		if stale, ok := errors.AsType[*fence.StaleError](err); ok {
			return fmt.Sprintf("stale %d %v", stale.LatestGeneration, stale.LatestToken), nil
		}
		return "ok", err
	})
}

func openFence(store string, addrs []string) (submit func(context.Context, claim) error, err error) {
	switch store {
	case "sqlite", "postgres":
		db, err := sql.Open(map[string]string{"sqlite": "sqlite3", "postgres": "postgres"}[store], addrs[0])
		if err != nil {
			return nil, err
		}
		_, err = db.Exec(fence.SQL{}.Schema())
		return func(ctx context.Context, c claim) error {
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				return err
			}
			if err := (fence.SQL{Generation: c.generation}).Claim(ctx, tx, c.name, c.token); err != nil {
				return err
			}
			return tx.Commit()
		}, err
	case "pgx":
		db, err := pgx.Connect(context.Background(), addrs[0])
		if err != nil {
			return nil, err
		}
		_, err = db.Exec(context.Background(), pgxfence.Fence{}.Schema())
		return func(ctx context.Context, c claim) error {
			return pgxfence.Fence{Generation: c.generation}.Do(ctx, db, c.name, c.token, func(pgx.Tx) error { return nil })
		}, err
	case "redis":
		server := redisClient(addrs[0])
		return func(ctx context.Context, c claim) error {
			return server.Watch(ctx, func(tx *redis.Tx) error {
				return redisfence.Fence{Generation: c.generation}.Claim(ctx, tx, c.name, c.token)
			})
		}, nil
	case "etcd":
		server, err := clientv3.NewFromURLs(addrs)
		return func(ctx context.Context, c claim) error {
			_, err := etcdfence.Fence{Generation: c.generation}.Claim(ctx, server, c.name, c.token)
			return err
		}, err
	}
	return nil, fmt.Errorf("unknown store %q", store)
}
