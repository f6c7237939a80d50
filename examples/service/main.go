// Command service is a complete service to copy. Its replicas lock an order for each payment, share a
// periodic job, and elect a leader. docs/using/service.md explains it.
//
// In distlock's repository, this starts a Redis and three replicas:
//
//	make example-orders
//
// To start one replica:
//
//	DISTLOCK_SERVER='redis://localhost?ttl=5s' go run . -db trial.db -listen localhost:8081
//	curl -i -X POST localhost:8081/orders/7/pay
//
// To make this your program, copy the folder, adjust the replace line in go.mod, and put your
// work into work.go.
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
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"example.com/distlock"

	// Keep the backends that you use.
	_ "example.com/distlock/etcdbackend"
	_ "example.com/distlock/pgbackend"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/redlockbackend"
	_ "example.com/distlock/zkbackend"
)

// A service is one replica.
type service struct {
	client     *distlock.Client
	db         *database
	generation uint32 // of all fences
	self       string // how this replica is shown as the leader
	live       liveness
	metrics    http.Handler
	charge     func(ctx context.Context, id int64) error
	batch      func(ctx context.Context, tx *sql.Tx) (int64, error)
	send       func(ctx context.Context, lock *distlock.Lock, due time.Time) error
}

func main() {
	listen := flag.String("listen", "localhost:8080", "`address` of the HTTP server")
	source := flag.String("db", "", "the `database` that all replicas share (required): a postgres:// URL, or an SQLite file for a trial")
	if flag.Parse(); flag.NArg() > 0 {
		slog.Error("unexpected argument; give the database with -db, and the lock server in DISTLOCK_SERVER")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, func() { signal.Reset(os.Interrupt) }) // a second Ctrl-C ends the program at once
	if err := run(ctx, *listen, *source); err != nil {
		slog.Error("exiting", "error", err)
		os.Exit(1)
	}
}

// run returns when ctx has ended or a part of the service has failed, and all work has stopped.
func run(ctx context.Context, listen, source string) error {
	if strings.TrimSpace(source) == "" { // with a database each, two replicas could charge for the same order
		return errors.New("give the database that all replicas share with -db: a postgres:// URL, or an SQLite file for a trial")
	}
	env, err := readEnvironment()
	if err != nil {
		return err
	}
	metrics, observe, err := newMetrics()
	if err != nil {
		return err
	}
	s := &service{generation: env.generation, self: env.self, metrics: metrics, charge: chargeCard, batch: processBatch, send: sendReport}

	start := context.WithoutCancel(ctx) // a signal during the start is no error
	s.client, err = distlock.Open(start, env.server, observe, distlock.WithObserver(s.live.observe),
		distlock.WithReleaseTimeout(maxWait)) // an outage must not delay the answer to a finished payment
	if err != nil {
		return fmt.Errorf("DISTLOCK_SERVER: %w", err)
	}
	defer s.client.Close()
	if s.db, err = openDatabase(start, source); err != nil {
		return fmt.Errorf("database: %w", err)
	}
	defer s.db.Close()

	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return s.serve(ctx, listen) })
	parts.Go(func() error { return s.report(ctx) })
	parts.Go(func() error { return s.lead(ctx) })
	return parts.Wait()
}

// serve answers requests until ctx ends, and then lets the running ones finish.
func (s *service) serve(ctx context.Context, listen string) error {
	listener, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	web := &http.Server{Handler: s.routes(), ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- web.Serve(listener) }()
	slog.Info("serving", "url", "http://"+listener.Addr().String(), "generation", s.generation)

	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxPayment+maxTransaction+maxWait)
	defer cancel()
	if late := web.Shutdown(grace); late != nil {
		return errors.Join(err, fmt.Errorf("waiting for running requests: %w", late))
	}
	return err
}

func (s *service) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders/{id}/pay", s.servePay)
	// Keep these routes away from the public.
	mux.HandleFunc("GET /leader", s.serveLeader)
	mux.HandleFunc("GET /readyz", s.serveReady)
	mux.HandleFunc("GET /livez", s.serveLive)
	mux.Handle("GET /metrics", s.metrics)
	return mux
}
