package main

import (
	"context"
	"database/sql"
	"log/slog"
	"time"

	"example.com/distlock"
)

// The functions in this file stand for your work. Each must stop when its context ends.

// chargeCard calls your payment provider. No lock or fence can keep a holder from repeating the call of
// one that has died. So pass the order's ID as an idempotency key.
func chargeCard(ctx context.Context, id int64) error {
	slog.Info("charging", "order", id)
	return pretendToWork(ctx)
}

// sendReport is the periodic job. A replica can die between the last step and the mark that the period is
// done, so a second run must do no harm. Use due as an idempotency key, and fence database writes with
// lock.Token.
func sendReport(ctx context.Context, lock *distlock.Lock, due time.Time) error {
	if err := pretendToWork(ctx); err != nil {
		return err
	}
	if err := lock.Err(); err != nil { // after a pause, this knows of the loss before ctx does
		return err
	}
	slog.Info("report sent", "period", due)
	return nil
}

// processBatch is the leader's work. The fence protects only what it does through tx. Keep a batch and its
// results small, since transact limits the time.
func processBatch(ctx context.Context, tx *sql.Tx) (batch int64, err error) {
	err = tx.QueryRowContext(ctx, `UPDATE progress SET batch = batch + 1 WHERE id = 1 RETURNING batch`).Scan(&batch)
	return batch, err
}

func pretendToWork(ctx context.Context) error {
	select {
	case <-time.After(5 * time.Second):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
