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
	"example.com/distlock/fence"
)

const (
	maxWait    = time.Second      // for a busy order, or for the lock server
	maxPayment = 15 * time.Second // from the request until the card is charged
)

var errNoOrder = errors.New("no such order")

// servePay keeps the text of errors out of its answers, since they name hosts and processes.
func (s *service) servePay(w http.ResponseWriter, r *http.Request) {
	// The lock is named after the number, so that "7" and "007" get the same one.
	id, err := strconv.ParseInt(r.PathValue("id"), 10, 64)
	if err != nil || id < 1 {
		http.Error(w, "the order ID must be a positive number", http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), maxPayment)
	defer cancel()

	switch err := s.pay(ctx, id); {
	case err == nil:
		fmt.Fprintf(w, "order %d is paid\n", id)
	case errors.Is(err, errNoOrder):
		http.Error(w, "no such order", http.StatusNotFound)
	case errors.Is(err, fence.ErrStale): // the error has both tokens
		slog.Error("refused by the fence; if this repeats, check FENCE_GENERATION and DISTLOCK_SERVER", "order", id, "error", err)
		tryAgain(w)
	// This case comes before ErrHeld, which also matches if the server fails during a wait.
	case errors.Is(err, distlock.ErrUnavailable), errors.Is(err, distlock.ErrLost), ctx.Err() != nil:
		slog.Warn("payment not confirmed", "order", id, "error", err)
		tryAgain(w)
	case errors.Is(err, distlock.ErrHeld):
		slog.Info("order is busy", "order", id, "error", err)
		http.Error(w, "another request is working on this order", http.StatusConflict)
	default:
		slog.Error("payment not confirmed", "order", id, "error", err)
		http.Error(w, "internal error", http.StatusInternalServerError)
	}
}

func tryAgain(w http.ResponseWriter) {
	w.Header().Set("Retry-After", "5")
	http.Error(w, "the payment is not confirmed: try again", http.StatusServiceUnavailable)
}

// pay returns nil if the order is paid, by this call or an earlier one.
func (s *service) pay(ctx context.Context, id int64) error {
	var paid bool
	err := s.db.QueryRowContext(ctx, `SELECT paid FROM orders WHERE id = $1`, id).Scan(&paid)
	if errors.Is(err, sql.ErrNoRows) {
		return errNoOrder
	}
	if err != nil || paid { // a paid order stays paid, so this answer needs no lock
		return err
	}

	err = distlock.Do(ctx, s.client, fmt.Sprint("order/", id), func(ctx context.Context, lock *distlock.Lock) error {
		err := s.settle(ctx, id, lock)
		paid = err == nil
		return err
	}, distlock.WithWait(maxWait))
	if paid {
		return nil // Do also returns a loss, but that does not undo the commit
	}
	return err
}

// settle charges for the order unless it is paid, and records the payment. No transaction is open during the charge.
func (s *service) settle(ctx context.Context, id int64, lock *distlock.Lock) error {
	var paid bool
	err := s.db.transact(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if err := claimOrder(ctx, tx, id, s.generation, lock); err != nil {
			return err
		}
		return tx.QueryRowContext(ctx, `SELECT paid FROM orders WHERE id = $1`, id).Scan(&paid)
	})
	if err != nil || paid {
		return err
	}

	if err := s.charge(ctx, id); err != nil {
		return err
	}

	// The money has moved, so record that even if the caller has gone or the lock is lost. The fence
	// refuses the write if a later holder has claimed the order.
	return s.db.transact(context.WithoutCancel(ctx), func(ctx context.Context, tx *sql.Tx) error {
		if err := claimOrder(ctx, tx, id, s.generation, lock); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, `UPDATE orders SET paid = TRUE WHERE id = $1`, id)
		return err
	})
}

// claimOrder locks out all earlier holders of the order's lock. After an error, roll tx back.
func claimOrder(ctx context.Context, tx *sql.Tx, id int64, generation uint32, lock *distlock.Lock) error {
	result, err := tx.ExecContext(ctx, `UPDATE orders SET fence_generation = $1, fence = $2
		WHERE id = $3 AND (fence_generation, fence) <= ($1, $2)`, generation, int64(lock.Token()), id)
	if err != nil {
		return err
	}
	if rows, err := result.RowsAffected(); err != nil || rows == 1 {
		return err
	}
	stale := &fence.StaleError{Name: lock.Name(), Generation: generation, Token: lock.Token()}
	row := tx.QueryRowContext(ctx, `SELECT fence_generation, fence FROM orders WHERE id = $1`, id)
	if err := row.Scan(&stale.LatestGeneration, &stale.LatestToken); err != nil {
		return err // sql.ErrNoRows if there is no such order
	}
	return stale
}
