package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

func TestMain(m *testing.M) {
	time.Local = time.FixedZone("Nepal", 345*60) // no schedule may depend on the machine's zone
	slog.SetDefault(slog.New(slog.DiscardHandler))
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newFile(t *testing.T) string { return filepath.Join(t.TempDir(), "service.db") }

// A fleet is a lock server and a database, which its replicas share.
type fleet struct {
	t          *testing.T
	store      *membackend.Store
	db         *database
	generation uint32 // of new replicas
	charges    atomic.Int32
}

// inFleet runs a test in virtual time, with a new Store and a new database.
//
// The two must have the same lifetime. Each new Store starts its tokens again, so a database that an
// earlier test has used would refuse them as stale. If your tests share a database, give each new Store
// a larger generation, or reset the fences.
func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := openDatabase(t.Context(), newFile(t))
		must(t, err)
		t.Cleanup(func() { db.Close() })
		f := &fleet{t: t, store: membackend.NewStore(), db: db}
		defer func() { f.store.SetError(nil) }() // lets the Clients close
		test(t, f)
	})
}

// replica returns a service with its own Client. Its payment provider calls during, unless that is nil.
func (f *fleet) replica(during func(ctx context.Context) error, opts ...distlock.Option) *service {
	metrics, observe, err := newMetrics()
	must(f.t, err)
	s := &service{db: f.db, generation: f.generation, metrics: metrics, batch: processBatch, send: sendReport}
	s.charge = func(ctx context.Context, _ int64) error {
		f.charges.Add(1)
		if during == nil {
			return nil
		}
		return during(ctx)
	}
	s.client, err = membackend.New(f.store, append(opts, observe, distlock.WithObserver(s.live.observe))...)
	must(f.t, err)
	f.t.Cleanup(func() { s.client.Close() })
	return s
}

func (f *fleet) request(s *service, method, path string, want int) *httptest.ResponseRecorder {
	f.t.Helper()
	w := httptest.NewRecorder()
	s.routes().ServeHTTP(w, httptest.NewRequest(method, path, nil))
	if w.Code != want || strings.Contains(w.Body.String(), "secret") {
		f.t.Errorf("%s %.40s: got %d %q, want %d without the error's text", method, path, w.Code, w.Body, want)
	}
	return w
}

func TestMetrics(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		s := f.replica(nil)
		f.pay(s, http.StatusOK)
		const want = `distlock_hold_duration_seconds_count{distlock_backend="memory",distlock_group="order"`
		if got := f.request(s, http.MethodGet, "/metrics", http.StatusOK).Body.String(); !strings.Contains(got, want) {
			t.Errorf("want %s in:\n%s", want, got)
		}
	})
}

// DistlockLockHeldTooLong would take a leader in the group of the orders for an order that hangs.
func TestGroups(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		s := f.replica(nil)
		use := func(l distlock.Locker, name string) {
			must(t, distlock.Do(t.Context(), l, name, func(context.Context, *distlock.Lock) error { return nil }))
		}
		for id := range 200 {
			use(s.client, fmt.Sprint("order:", id))
		}
		example := distlock.Namespaced(s.client, "example")
		use(example, "leader")
		use(example, "order/7/pay")
		use(example, "order:8")
		use(s.client, "backup")
		f.start(s.report)
		time.Sleep(2 * time.Minute)

		var got []string
		label := regexp.MustCompile(`distlock_hold_duration_seconds_count.*distlock_group="(.*?)"`)
		for _, m := range label.FindAllStringSubmatch(f.request(s, http.MethodGet, "/metrics", http.StatusOK).Body.String(), -1) {
			got = append(got, m[1])
		}
		if want := []string{"backup", "example/leader", "example/order", "example/report", "order"}; !slices.Equal(got, want) {
			t.Errorf("got the groups %q, want %q", got, want)
		}
	})
}

// This test also fails if the parser or Repeat refuses spec.
func TestSignalAtStart(t *testing.T) {
	t.Setenv("DISTLOCK_SERVER", "memory://")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	must(t, run(ctx, "127.0.0.1:0", newFile(t)))
}

func TestFailedPartEndsTheOthers(t *testing.T) {
	t.Setenv("DISTLOCK_SERVER", "memory://")
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := run(ctx, taken.Addr().String(), newFile(t)); err == nil || ctx.Err() != nil {
		t.Errorf("got %v (context: %v), want a prompt error for a port that is taken", err, ctx.Err())
	}
}

func TestShutdownLetsPaymentFinish(t *testing.T) {
	db, err := openDatabase(t.Context(), newFile(t))
	must(t, err)
	defer db.Close()
	f := &fleet{t: t, store: membackend.NewStore(), db: db}
	ctx, terminate := context.WithCancel(t.Context())
	defer terminate()
	s := f.replica(func(ctx context.Context) error {
		shuttingDown := make(chan struct{})
		ctx.Value(http.ServerContextKey).(*http.Server).RegisterOnShutdown(func() { close(shuttingDown) })
		terminate()
		select {
		case <-shuttingDown:
		case <-ctx.Done():
		}
		return ctx.Err()
	})

	url, served := loggedURL(t), make(chan error, 1)
	go func() { served <- s.serve(ctx, "127.0.0.1:0") }()
	response, err := http.Post(<-url+payPath, "", nil)
	must(t, err)
	defer response.Body.Close()
	must(t, <-served)
	if response.StatusCode != http.StatusOK {
		t.Errorf("got status %d", response.StatusCode)
	}
	f.want(true, 1)
}

// loggedURL returns a channel that receives the URL from the log of serve.
func loggedURL(t *testing.T) <-chan string {
	url, before := make(chan string, 1), slog.Default()
	t.Cleanup(func() { slog.SetDefault(before) })
	slog.SetDefault(slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == "url" {
			url <- a.Value.String()
		}
		return a
	}})))
	return url
}

func TestBadSettings(t *testing.T) {
	for _, c := range []struct{ server, generation, db, want string }{
		{"", "", newFile(t), "DISTLOCK_SERVER"},
		{"memory://user:secret@name?ttl=soon", "", newFile(t), "DISTLOCK_SERVER"},
		{"memory://", "-1", newFile(t), "FENCE_GENERATION"},
		{"memory://", "4294967296", newFile(t), "FENCE_GENERATION"},
		{"memory://", " 1\n", "mysql://user:secret@127.0.0.1", "-db"},
		{"memory://", "", "postgres://app:p@secret@127.0.0.1/shop", "-db"},
		{"memory://", "", "postgres://127.0.0.1:1/secret@127.0.0.1/shop", "-db"},
		{"memory://", "", "", "share with -db"},
		{"memory://", "", " ", "share with -db"},
		{"memory://", "", "app:secret@127.0.0.1/shop", "-db"},
		{"memory://", "", "user=app password=secret", "-db"},
		{"memory://", "", "postgres://user:secret@127.0.0.1:port", "database"},
	} {
		t.Setenv("DISTLOCK_SERVER", c.server)
		t.Setenv("FENCE_GENERATION", c.generation)
		err := run(t.Context(), "127.0.0.1:0", c.db)
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: got %v, want an error that names the setting and no password", c, err)
		}
	}
}
