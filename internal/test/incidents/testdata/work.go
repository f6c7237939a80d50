package main

// This file replaces work.go of examples/service. The variable FAULT makes a part of the work misbehave.

import (
	"context"
	"database/sql"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"syscall"
	"time"

	"example.com/distlock"
)

// chargeCard declines all cards, so that each request needs its lock. For order 13 it hangs.
func chargeCard(ctx context.Context, id int64) error {
	if slog.Info("charging", "order", id); id == 13 {
		select {}
	}
	select {
	case <-time.After(rand.N(2 * time.Second)):
		return errors.New("declined")
	case <-ctx.Done():
		return ctx.Err()
	}
}

func hang() {
	slog.Info("hanging")
	select {}
}

var reports int

func sendReport(context.Context, *distlock.Lock, time.Time) error {
	if reports++; reports == 2 && os.Getenv("FAULT") == "report hangs" {
		hang()
	}
	if os.Getenv("FAULT") == "report fails" {
		return errors.New("the mail server is down")
	}
	return nil
}

func processBatch(ctx context.Context, tx *sql.Tx) (batch int64, err error) {
	err = tx.QueryRowContext(ctx, `UPDATE progress SET batch = batch + 1 WHERE id = 1 RETURNING batch`).Scan(&batch)
	if batch == 3 && os.Getenv("FAULT") == "batch hangs" {
		hang()
	}
	if batch == 3 && os.Getenv("FAULT") == "pause in a transaction" {
		slog.Info("pausing")
		err = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		time.Sleep(time.Second) // the signal may reach another thread first
	}
	return batch, err
}
