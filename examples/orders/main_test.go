package main

import (
	"context"
	"database/sql"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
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

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A fleet is a lock server and a database, which its replicas share.
type fleet struct {
	t       *testing.T
	store   *membackend.Store
	db      *sql.DB
	charges atomic.Int32
}

// inFleet runs a test in virtual time, with a new Store and a new database.
//
// The two must have the same lifetime. Each new Store starts its tokens again, so a database that an
// earlier test has used would refuse them as stale. If your tests share a database, let them share
// one Store too, or run "UPDATE orders SET fence = 0" with each new Store. Only the second way works
// with synctest, whose bubbles cannot share a Store, and with a database that outlives the test run.
func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openDatabase(t.Context(), filepath.Join(t.TempDir(), "orders.db"))
		must(t, err)
		defer db.Close()
		f := &fleet{t: t, store: membackend.NewStore(), db: db}
		defer func() { f.store.SetError(nil) }() // lets the Clients close
		test(t, f)
	})
}

// replica returns a shop with its own Client. Its payment provider calls during, unless that is nil.
func (f *fleet) replica(during func(ctx context.Context) error, opts ...distlock.Option) *shop {
	client, err := membackend.New(f.store, opts...)
	must(f.t, err)
	f.t.Cleanup(func() { client.Close() })
	return &shop{client: client, db: f.db, charge: func(ctx context.Context, _ int64) error {
		f.charges.Add(1)
		if during == nil {
			return nil
		}
		return during(ctx)
	}}
}

// hold locks the order in another Client.
func (f *fleet) hold() *distlock.Lock {
	lock, err := f.replica(nil).client.Lock(f.t.Context(), lockName)
	must(f.t, err)
	f.t.Cleanup(func() { lock.Unlock() })
	return lock
}

func (f *fleet) request(s *shop, method, path string, want int) http.Header {
	f.t.Helper()
	w := httptest.NewRecorder()
	s.handler().ServeHTTP(w, httptest.NewRequest(method, path, nil))
	if w.Code != want || strings.Contains(w.Body.String(), "secret") {
		f.t.Errorf("%s %.40s: got %d %q, want %d without the error's text", method, path, w.Code, w.Body, want)
	}
	return w.Header()
}

func (f *fleet) pay(s *shop, want int) {
	f.t.Helper()
	retry := f.request(s, http.MethodPost, payPath, want).Get("Retry-After")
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

// This test shows the trap that inFleet avoids, and the way out.
func TestNewStoreWithOldDatabase(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		declined := f.replica(func(context.Context) error { return errors.New("declined") })
		for range 2 {
			f.pay(declined, http.StatusInternalServerError)
		}

		f.store = membackend.NewStore()
		f.pay(f.replica(nil), http.StatusServiceUnavailable)
		f.want(false, 2)

		f.store = membackend.NewStore()
		_, err := f.db.Exec(`UPDATE orders SET fence = 0`)
		must(t, err)
		f.pay(f.replica(nil), http.StatusOK)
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

func TestSignalAtStart(t *testing.T) {
	t.Setenv("DISTLOCK_SERVER", "memory://")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, run(ctx, "127.0.0.1:0", filepath.Join(t.TempDir(), "orders.db")))
}

func TestBadServer(t *testing.T) {
	for _, server := range []string{"", "memory://user:secret@name?ttl=soon"} {
		t.Setenv("DISTLOCK_SERVER", server)
		err := run(t.Context(), "127.0.0.1:0", filepath.Join(t.TempDir(), "orders.db"))
		if err == nil || !strings.Contains(err.Error(), "DISTLOCK_SERVER") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error that names the variable and no password", server, err)
		}
	}
}
