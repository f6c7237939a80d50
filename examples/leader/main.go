// Command leader is a service whose replicas elect a leader. The leader processes a batch each
// second in a fenced SQL database, and every replica tells over HTTP who leads.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-leader
//
// To start one replica:
//
//	DISTLOCK_SERVER='redis://localhost?ttl=5s' go run . -listen localhost:8081
//	curl localhost:8081/leader
//
// At SIGTERM the next replica takes over at once. After a crash it takes over when the TTL is over.
// GET /readyz fails while the lock server does not answer. GET /livez fails while work goes on
// although the leadership is lost.
//
// To make this your program, copy the folder, adjust the replace line in go.mod, and put your
// work into processBatch.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/ncruces/go-sqlite3/driver"

	"example.com/distlock"
	"example.com/distlock/fence"
	_ "example.com/distlock/redisbackend" // or redlockbackend, zkbackend, etcdbackend
)

const (
	election = "example/leader" // the name of the lock
	interval = time.Second      // between batches
)

// fenced refuses the transactions of former leaders. Increase its Generation if you move to
// another backend, or restore the lock server from a backup.
var fenced = fence.SQL{Generation: 0}

func main() {
	listen := flag.String("listen", "localhost:8080", "`address` of the HTTP server")
	file := flag.String("db", "leader.db", "SQLite `file` that all replicas share")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	if err := run(ctx, *listen, *file); err != nil {
		slog.Error("exiting", "error", err)
		os.Exit(1)
	}
}

// run is one replica. It returns when ctx has ended and the replica has handed over.
func run(ctx context.Context, listen, file string) error {
	server := os.Getenv("DISTLOCK_SERVER") // may contain a password, so do not log it
	if server == "" {
		return errors.New("set DISTLOCK_SERVER to the URL of the lock server, such as redis://localhost:6379")
	}
	start := context.WithoutCancel(ctx) // a signal during the start is no error
	var live liveness
	client, err := distlock.Open(start, server, distlock.WithObserver(live.observe))
	if err != nil {
		return fmt.Errorf("DISTLOCK_SERVER: %w", err)
	}
	defer client.Close()
	db, err := openDatabase(start, file)
	if err != nil {
		return fmt.Errorf("database: %w", err)
	}
	defer db.Close()
	host, err := os.Hostname()
	if err != nil {
		return err
	}
	self := fmt.Sprintf("%s pid %d", host, os.Getpid())

	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	web := &http.Server{Handler: handler(client, self, &live), ReadHeaderTimeout: 5 * time.Second}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	served := make(chan error, 1)
	go func() {
		served <- web.Serve(listener)
		cancel() // do not lead without the HTTP server
	}()
	slog.Info("serving", "url", "http://"+listener.Addr().String())

	err = campaign(ctx, client, db, self)

	grace, cancelGrace := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancelGrace()
	err = errors.Join(err, web.Shutdown(grace))
	if failed := <-served; !errors.Is(failed, http.ErrServerClosed) {
		err = errors.Join(err, failed)
	}
	return err
}

// openDatabase opens the database and creates its tables.
//
// SQLite serves only replicas on one machine, and a leader that freezes inside a transaction blocks
// the next one until it wakes up or dies. For PostgreSQL, import github.com/jackc/pgx/v5/stdlib and
// call sql.Open("pgx", url). Set idle_in_transaction_session_timeout to about the TTL, so that the
// server ends such a transaction. Create the tables in a migration, since concurrent CREATE TABLE
// statements can fail there. The fence and the statements stay the same.
func openDatabase(ctx context.Context, file string) (*sql.DB, error) {
	db, err := sql.Open("sqlite3", "file:"+url.PathEscape(file)+"?_pragma=busy_timeout(10000)")
	if err != nil {
		return nil, err
	}
	_, err = db.ExecContext(ctx, fenced.Schema()+`;
		CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, batch BIGINT NOT NULL);
		INSERT INTO progress VALUES (1, 0) ON CONFLICT DO NOTHING`)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// campaign stands for election until ctx ends, and works while this replica leads.
func campaign(ctx context.Context, locker distlock.Locker, db *sql.DB, self string) error {
	return distlock.Lead(ctx, locker, election, func(ctx context.Context, lock *distlock.Lock) error {
		return work(ctx, db, lock)
	}, distlock.WithMetadata(self))
}

// work processes batches until ctx ends: at shutdown, or when the leadership is lost. If it fails,
// Lead logs the error and lets another replica try.
func work(ctx context.Context, db *sql.DB, lock *distlock.Lock) error {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	for {
		// A leader that was frozen can get here before ctx ends. If its successor has begun,
		// Do fails with fence.ErrStale.
		var batch int64
		err := fenced.Do(ctx, db, lock.Name(), lock.Token(), func(tx *sql.Tx) (err error) {
			batch, err = processBatch(ctx, tx)
			return err
		})
		if err != nil {
			return err
		}
		slog.Info("committed", "batch", batch)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-ticker.C:
		}
	}
}

// processBatch stands for your work. The fence protects only what it does through tx.
func processBatch(ctx context.Context, tx *sql.Tx) (batch int64, err error) {
	err = tx.QueryRowContext(ctx, `UPDATE progress SET batch = batch + 1 WHERE id = 1 RETURNING batch`).Scan(&batch)
	return batch, err
}
