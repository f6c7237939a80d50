package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"cirello.io/pglock"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/lib/pq" // pglock.New accepts no other driver

	"example.com/distlock/pgbackend"
)

// postgresConns is the size of each client's pool, and distlock's default.
const postgresConns = 4

var postgresContestants = []contestant{
	// A waiter of pglock would sleep for a whole TTL.
	{name: "pglock", open: func(urls []string, _ workload) (*client, error) { return openPGLock(urls[0], ttl/3) }},
	// pglock sends its first heartbeat at once, and a release cancels it. lib/pq then drops the connection, so a short
	// hold costs a login. This variant shows the rate of the statements alone, but its locks are not renewed.
	{name: "pglock, no heartbeat", open: func(urls []string, _ workload) (*client, error) { return openPGLock(urls[0], 0) }},
	{name: distlockName, waits: true, open: func(urls []string, w workload) (*client, error) {
		config, err := pgxpool.ParseConfig(urls[0])
		if err != nil {
			return nil, err
		}
		l, err := pgbackend.New(config, &pgbackend.Options{MaxConns: postgresConns}, distlockOptions(w)...)
		return distlockClient(l, err, func() error { return nil })
	}},
}

// openPGLock follows pglock's README: lib/pq, and three heartbeats in a lease unless heartbeat is 0. Its pool also
// keeps all its connections. By default, database/sql would keep only two, and log in again for the others.
func openPGLock(url string, heartbeat time.Duration) (*client, error) {
	db, err := sql.Open("postgres", url)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(postgresConns)
	db.SetMaxIdleConns(postgresConns)
	c, err := pglock.New(db, pglock.WithLeaseDuration(ttl), pglock.WithHeartbeatFrequency(heartbeat))
	if err == nil {
		err = c.TryCreateTable()
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &client{
		mutex: func(name string) (mutex, error) {
			var held *pglock.Lock
			return mutex{
				lock: func(ctx context.Context) (err error) {
					held, err = c.AcquireContext(ctx, name)
					return err
				},
				unlock: func(ctx context.Context) error { return c.ReleaseContext(ctx, held) },
			}, nil
		},
		close: db.Close,
	}, nil
}
