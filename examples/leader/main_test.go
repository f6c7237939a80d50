package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/fence"
	"example.com/distlock/membackend"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A fleet is a lock server, a database and their replicas. It runs in virtual time.
type fleet struct {
	t        *testing.T
	store    *membackend.Store
	db       *sql.DB
	handlers map[string]http.Handler
	stop     map[string]func() // as SIGTERM
}

func newFleet(t *testing.T) *fleet {
	db, err := openDatabase(t.Context(), filepath.Join(t.TempDir(), "leader.db"))
	must(t, err)
	t.Cleanup(func() { db.Close() })
	return &fleet{t, membackend.NewStore(), db, map[string]http.Handler{}, map[string]func(){}}
}

func (f *fleet) client(opts ...distlock.Option) *distlock.Client {
	client, err := membackend.New(f.store, opts...)
	must(f.t, err)
	f.t.Cleanup(func() { client.Close() })
	return client
}

// serve creates the Client and the HTTP handler of a replica.
func (f *fleet) serve(name string) *distlock.Client {
	var live liveness
	client := f.client(distlock.WithObserver(live.observe))
	f.handlers[name] = handler(client, name, &live)
	return client
}

// start starts replicas one after another, so that they lead in this order.
func (f *fleet) start(names ...string) {
	for _, name := range names {
		client := f.serve(name)
		ctx, cancel := context.WithCancel(f.t.Context())
		var running sync.WaitGroup
		running.Go(func() {
			if err := campaign(ctx, client, f.db, name); err != nil {
				f.t.Errorf("replica %s: %v", name, err)
			}
		})
		f.stop[name] = func() { cancel(); running.Wait() }
		f.t.Cleanup(f.stop[name])
		synctest.Wait()
	}
}

func (f *fleet) ask(name, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	f.handlers[name].ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

func (f *fleet) wantStatus(name, path string, want int) {
	f.t.Helper()
	if got := f.ask(name, path).Code; got != want {
		f.t.Fatalf("GET %s: got status %d, want %d", path, got, want)
	}
}

// want checks the number of batches, and that all replicas name the leader.
func (f *fleet) want(leader string, batches int) {
	f.t.Helper()
	synctest.Wait()
	for name := range f.handlers {
		var got status
		must(f.t, json.NewDecoder(f.ask(name, "/leader").Body).Decode(&got))
		if got.Self != name || got.Leader != leader {
			f.t.Errorf("replica %s answers %+v, want the leader %q", name, got, leader)
		}
	}
	var got int
	must(f.t, f.db.QueryRow(`SELECT batch FROM progress`).Scan(&got))
	if got != batches {
		f.t.Errorf("got %d batches, want %d", got, batches)
	}
}

func TestOneLeaderAndTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.start("a", "b", "c")
		time.Sleep(5 * interval / 2)
		f.want("a", 3)

		f.stop["a"]() // b takes over before any time has passed
		f.want("b", 4)

		f.store.Revoke(election)
		f.want("c", 5)
		time.Sleep(5 * interval / 2) // b adds nothing
		f.want("c", 7)

		f.stop["b"]()
		f.stop["c"]()
		f.want("", 7)
	})
}

func TestFenceRefusesFormerLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		frozen, err := f.client().Lock(t.Context(), election)
		must(t, err)
		f.start("next")
		f.store.Revoke(election)
		f.want("next", 1)

		// The former leader wakes up, and its context has not ended yet.
		ctx, cancel := context.WithTimeout(t.Context(), interval/2)
		defer cancel()
		if err := work(ctx, f.db, frozen); !errors.Is(err, fence.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		f.want("next", 1)
	})
}

func TestLockServerDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.start("a")
		f.wantStatus("a", "/readyz", http.StatusOK)

		f.store.SetError(errors.New("down"))
		for range 60 { // the leader loses its lock, and stops in time
			f.wantStatus("a", "/leader", http.StatusServiceUnavailable)
			f.wantStatus("a", "/readyz", http.StatusServiceUnavailable)
			f.wantStatus("a", "/livez", http.StatusOK)
			time.Sleep(time.Second)
		}

		f.store.SetError(nil)
		f.wantStatus("a", "/readyz", http.StatusOK)
	})
}

func TestWorkGoesOnAfterLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		distlock.Do(t.Context(), f.serve("a"), election, func(context.Context, *distlock.Lock) error {
			f.wantStatus("a", "/livez", http.StatusOK)
			f.store.Revoke(election)
			time.Sleep(2 * time.Second)
			for range 60 { // also between the reports
				f.wantStatus("a", "/livez", http.StatusServiceUnavailable)
				time.Sleep(time.Second)
			}
			return nil
		})
		time.Sleep(overrunMemory)
		f.wantStatus("a", "/livez", http.StatusOK)
	})
}

func TestSignalAtStart(t *testing.T) {
	t.Setenv("DISTLOCK_SERVER", "memory://")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, run(ctx, "127.0.0.1:0", filepath.Join(t.TempDir(), "leader.db")))
}

func TestBadServer(t *testing.T) {
	for _, server := range []string{"", "memory://user:secret@name?ttl=soon"} {
		t.Setenv("DISTLOCK_SERVER", server)
		err := run(t.Context(), "127.0.0.1:0", filepath.Join(t.TempDir(), "leader.db"))
		if err == nil || !strings.Contains(err.Error(), "DISTLOCK_SERVER") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error that names the variable and no password", server, err)
		}
	}
}
