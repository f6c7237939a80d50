// Command orders is an HTTP service that locks an order while it takes the payment, so that its
// replicas never work on the same order at once. The handler is in shop.go.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-orders
//
// To start one replica:
//
//	DISTLOCK_SERVER='redis://localhost?ttl=5s' go run . -listen localhost:8081
//	curl -i -X POST localhost:8081/orders/7/pay
//
// The answers are
//
//	200  the order is paid, by this request or an earlier one
//	400  the ID is malformed
//	404  there is no such order
//	409  another request is working on the order
//	503  the lock server does not answer, or the lock was lost: repeat the request
//
// GET /readyz fails while the lock server does not answer.
//
// To make this your program, copy the folder, adjust the replace line in go.mod, and put your
// work into chargeCard and shop.settle.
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
	_ "example.com/distlock/redisbackend" // or redlockbackend, zkbackend, etcdbackend
)

func main() {
	listen := flag.String("listen", "localhost:8080", "`address` of the HTTP server")
	file := flag.String("db", "orders.db", "SQLite `file` that all replicas share")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the program at once
	if err := run(ctx, *listen, *file); err != nil {
		slog.Error("exiting", "error", err)
		os.Exit(1)
	}
}

// run is one replica. It returns when ctx has ended and the running requests are answered.
func run(ctx context.Context, listen, file string) error {
	server := os.Getenv("DISTLOCK_SERVER") // may contain a password, so do not log it
	if server == "" {
		return errors.New("set DISTLOCK_SERVER to the URL of the lock server, such as redis://localhost:6379")
	}
	start := context.WithoutCancel(ctx) // a signal during the start is no error
	// A short release timeout keeps an outage from delaying the answer to a finished payment.
	client, err := distlock.Open(start, server, distlock.WithReleaseTimeout(maxWait))
	if err != nil {
		return fmt.Errorf("DISTLOCK_SERVER: %w", err)
	}
	defer client.Close() // after Shutdown, since it takes the locks from running requests
	db, err := openDatabase(start, file)
	if err != nil {
		return fmt.Errorf("database: %w", err)
	}
	defer db.Close()

	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	s := &shop{client: client, db: db, charge: chargeCard}
	web := &http.Server{Handler: s.handler(), ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- web.Serve(listener) }()
	slog.Info("serving", "url", "http://"+listener.Addr().String())

	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	return errors.Join(err, web.Shutdown(grace))
}

// openDatabase opens the database, and creates the orders 1 to 100.
//
// The column fence has the token of the order's latest holder. It goes away with its order, whereas
// the table of package fence would keep a row for each order that was ever locked. If you move to another
// backend, or restore the lock server from a backup, stop all replicas and set the column to 0.
//
// SQLite serves only replicas on one machine. For PostgreSQL, import github.com/jackc/pgx/v5/stdlib,
// call sql.Open("pgx", url), and create the table in a migration.
func openDatabase(ctx context.Context, file string) (*sql.DB, error) {
	db, err := sql.Open("sqlite3", "file:"+url.PathEscape(file)+"?_pragma=busy_timeout(10000)")
	if err != nil {
		return nil, err
	}
	_, err = db.ExecContext(ctx, `
		CREATE TABLE IF NOT EXISTS orders (
			id    BIGINT  PRIMARY KEY,
			paid  BOOLEAN NOT NULL DEFAULT FALSE,
			fence BIGINT  NOT NULL DEFAULT 0
		);
		INSERT OR IGNORE INTO orders (id)
			WITH RECURSIVE n(id) AS (SELECT 1 UNION SELECT id + 1 FROM n WHERE id < 100) SELECT id FROM n`)
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return db, nil
}

// chargeCard stands for the call to your payment provider. No lock or fence can keep a holder from
// repeating the call of one that has died. So pass the order's ID as an idempotency key.
func chargeCard(ctx context.Context, id int64) error {
	slog.Info("charging", "order", id)
	select {
	case <-time.After(5 * time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
