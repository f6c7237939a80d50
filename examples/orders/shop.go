package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"example.com/distlock"
)

// maxWait limits how long a request waits for a busy order, or for the lock server.
const maxWait = time.Second

var (
	errNoOrder = errors.New("no such order")
	errStale   = errors.New("a later holder of the lock has claimed the order")
)

type shop struct {
	client *distlock.Client
	db     *sql.DB
	charge func(ctx context.Context, id int64) error
}

func (s *shop) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /orders/{id}/pay", s.servePay)
	mux.HandleFunc("GET /readyz", s.serveReady)
	return mux
}

// servePay keeps the text of errors out of its answers, since they name hosts and processes.
func (s *shop) servePay(w http.ResponseWriter, r *http.Request) {
	// The lock is named after the number, so that "7" and "007" get the same one.
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil || id < 1 {
		http.Error(w, "the order ID must be a positive number", http.StatusBadRequest)
		return
	}
	switch err := s.pay(r.Context(), id); {
	case err == nil:
		fmt.Fprintf(w, "order %d is paid\n", id)
	case errors.Is(err, errNoOrder):
		http.Error(w, "no such order", http.StatusNotFound)
	// This case comes before ErrHeld, which also matches if the server fails during a wait.
	case errors.Is(err, distlock.ErrUnavailable), errors.Is(err, distlock.ErrLost), errors.Is(err, errStale), r.Context().Err() != nil:
		slog.Warn("payment not confirmed", "order", id, "error", err)
		w.Header().Set("Retry-After", "5")
		http.Error(w, "the payment is not confirmed: try again", http.StatusServiceUnavailable)
	case errors.Is(err, distlock.ErrHeld):
		http.Error(w, "another request is working on this order", http.StatusConflict)
	default:
		slog.Error("payment not confirmed", "order", id, "error", err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

func (s *shop) serveReady(w http.ResponseWriter, r *http.Request) {
	if err := s.client.Ping(r.Context()); err != nil {
		slog.Warn("not ready", "error", err)
		http.Error(w, "cannot use the lock server", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// pay returns nil if the order is paid, by this call or an earlier one.
func (s *shop) pay(ctx context.Context, id int64) error {
	var paid bool
	err := s.db.QueryRowContext(ctx, `SELECT paid FROM orders WHERE id = $1`, id).Scan(&paid)
	if errors.Is(err, sql.ErrNoRows) {
		return errNoOrder
	}
	if err != nil || paid { // a paid order stays paid, so this answer needs no lock
		return err
	}

	err = distlock.Do(ctx, s.client, fmt.Sprintf("order/%d", id), func(ctx context.Context, lock *distlock.Lock) error {
		err := s.settle(ctx, id, lock.Token())
		paid = err == nil
		return err
	}, distlock.WithWait(maxWait))
	if paid {
		return nil // Do also returns a loss or a failed release, but neither undoes the commit
	}
	return err
}

// settle charges for the order unless it is paid, and records the payment.
func (s *shop) settle(ctx context.Context, id int64, token distlock.Token) error {
	// This statement claims the order and reads it. From now on, no earlier holder can change it.
	var paid bool
	err := s.db.QueryRowContext(ctx, `UPDATE orders SET fence = $1 WHERE id = $2 AND fence <= $1 RETURNING paid`, token, id).Scan(&paid)
	if err != nil || paid {
		return staleIfNoRows(err)
	}

	if err := s.charge(ctx, id); err != nil {
		return err
	}

	// The money has moved, so record that even if the caller has gone or the lock is lost. The fence
	// refuses the write if a later holder has claimed the order.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	err = s.db.QueryRowContext(ctx, `UPDATE orders SET paid = TRUE WHERE fence = $1 AND id = $2 RETURNING paid`, token, id).Scan(&paid)
	return staleIfNoRows(err)
}

func staleIfNoRows(err error) error {
	if errors.Is(err, sql.ErrNoRows) {
		return errStale
	}
	return err
}
