package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

const (
	payPath  = "/orders/7/pay"
	lockName = "order/7"
)

var errDown = errors.New("the secret host is down")

// hold locks the order in another Client.
func (f *fleet) hold() *distlock.Lock {
	lock, err := f.replica(nil).client.Lock(f.t.Context(), lockName)
	must(f.t, err)
	f.t.Cleanup(func() { lock.Unlock() })
	return lock
}

func (f *fleet) pay(s *service, want int) {
	f.t.Helper()
	retry := f.request(s, http.MethodPost, payPath, want).Header().Get("Retry-After")
	if (retry != "") != (want == http.StatusServiceUnavailable) {
		f.t.Errorf("got Retry-After %q, want it with status 503 only", retry)
	}
}

func (f *fleet) want(paid bool, charges int32) {
	f.t.Helper()
	var got bool
	must(f.t, f.db.QueryRow(`SELECT paid FROM orders WHERE id = 7`).Scan(&got))
	if got != paid || f.charges.Load() != charges {
		f.t.Errorf("got paid = %v after %d charges, want %v after %d", got, f.charges.Load(), paid, charges)
	}
}

func TestPaysOnce(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		first := f.replica(func(context.Context) error { time.Sleep(maxWait / 2); return nil })
		go f.pay(first, http.StatusOK)
		synctest.Wait()
		f.pay(f.replica(nil), http.StatusOK) // waits for the first
		f.pay(f.replica(nil), http.StatusOK)
		synctest.Wait()
		f.want(true, 1)
	})
}

func TestBusyOrder(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.hold()
		s, began := f.replica(nil), time.Now()
		f.pay(s, http.StatusConflict)
		if waited := time.Since(began); waited != maxWait {
			t.Errorf("waited %v, want %v", waited, maxWait)
		}
		f.request(s, http.MethodPost, "/orders/007/pay", http.StatusConflict)
		f.want(false, 0)
		f.request(s, http.MethodPost, "/orders/8/pay", http.StatusOK)
	})
}

func TestLockServerDown(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		s := f.replica(nil)
		f.store.SetError(errDown)
		f.pay(s, http.StatusServiceUnavailable)
		f.request(s, http.MethodGet, "/readyz", http.StatusServiceUnavailable)
		f.want(false, 0)

		f.store.SetError(nil)
		f.request(s, http.MethodGet, "/readyz", http.StatusOK)
		f.pay(s, http.StatusOK)
	})
}

func TestLockServerFailsDuringWait(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.hold()
		time.AfterFunc(maxWait/10, func() { f.store.SetError(errDown) })
		// A waiter notices the outage when it renews its place in the queue, after a third of the TTL.
		f.pay(f.replica(nil, distlock.WithTTL(2*maxWait)), http.StatusServiceUnavailable)
	})
}

func TestFailedReleaseIsNoFailedPayment(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.pay(f.replica(func(context.Context) error { f.store.SetError(errDown); return nil }), http.StatusOK)
		f.want(true, 1)
	})
}

func TestLossInterruptsCharge(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.pay(f.replica(func(ctx context.Context) error {
			f.store.Revoke(lockName)
			return chargeCard(ctx, 7)
		}), http.StatusServiceUnavailable)
		f.want(false, 1)
	})
}

func TestChargeIsRecordedAfterLoss(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.pay(f.replica(func(ctx context.Context) error {
			f.store.Revoke(lockName)
			<-ctx.Done()
			return nil
		}), http.StatusOK)
		f.want(true, 1)
	})
}

func TestFenceRefusesStaleHolder(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		// The next holder claims the order but does not pay it, so a late write would show.
		next := f.replica(func(context.Context) error { return errors.New("the secret card is declined") })
		frozen := f.replica(func(context.Context) error {
			f.store.Revoke(lockName)
			f.pay(next, http.StatusInternalServerError)
			return nil
		})
		f.pay(frozen, http.StatusServiceUnavailable)
		f.want(false, 2)
	})
}

func decline(context.Context) error { return errors.New("declined") }

// replaceStore changes to a new lock server that has granted the order's lock n times.
func (f *fleet) replaceStore(n int) {
	f.store = membackend.NewStore()
	for range n {
		must(f.t, f.hold().Unlock())
	}
}

func TestRefusalLogsBothTokens(t *testing.T) {
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	inFleet(t, func(t *testing.T, f *fleet) {
		_, err := f.db.Exec(`UPDATE orders SET fence = 5754484471529280`) // from another backend
		must(t, err)
		var ours distlock.Token
		f.pay(f.replica(nil, distlock.WithObserver(func(_ context.Context, e distlock.Event) { ours = e.Token })), http.StatusServiceUnavailable)
		f.want(false, 0)
		for _, want := range []string{"FENCE_GENERATION", fmt.Sprintf("our token %v, latest token 5754484471529280", ours)} {
			if !strings.Contains(log.String(), want) {
				t.Errorf("want %q in the log:\n%s", want, &log)
			}
		}
	})
}

func TestMoveToAnotherLockServer(t *testing.T) {
	for name, grants := range map[string]int{"smaller tokens": 0, "larger tokens": 20} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(_ *testing.T, f *fleet) {
				f.replaceStore(10)
				paused := f.replica(func(context.Context) error {
					f.replaceStore(grants)
					f.generation++
					f.pay(f.replica(decline), http.StatusInternalServerError) // claims the order
					return nil
				})
				f.pay(paused, http.StatusServiceUnavailable)
				f.want(false, 2)
				f.pay(f.replica(nil), http.StatusOK)
				f.want(true, 3)
			})
		})
	}
}

func TestMigrationKeepsTheFence(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		_, err := f.db.Exec(`ALTER TABLE orders DROP COLUMN fence_generation; UPDATE orders SET fence = 1000000 WHERE id = 7`)
		must(t, err)
		for range 2 {
			must(t, f.db.transact(t.Context(), f.db.migrate))
		}
		f.pay(f.replica(nil), http.StatusServiceUnavailable)
		f.request(f.replica(nil), http.MethodPost, "/orders/8/pay", http.StatusOK)
	})
}

func TestSlowChargeIsInterrupted(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		began := time.Now()
		f.pay(f.replica(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }), http.StatusServiceUnavailable)
		if took := time.Since(began); took != maxPayment {
			t.Errorf("took %v, want %v", took, maxPayment)
		}
	})
}

func TestBadIDs(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		s := f.replica(nil)
		f.store.SetError(errDown) // the answers need no lock
		for _, id := range []string{"0", "-7", "seven", "7.0", "7%20OR%201=1", "7%2F8", "%00", "%ff", strings.Repeat("9", 10000)} {
			f.request(s, http.MethodPost, "/orders/"+id+"/pay", http.StatusBadRequest)
		}
		f.request(s, http.MethodPost, "/orders/101/pay", http.StatusNotFound)
	})
}
