package backendtest

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/serverurl"
)

// Harmless runs tool while a neighbor holds a lock under the URL's prefix. The neighbor must keep its
// lock, and keys must return the same keys afterwards.
func Harmless(t *testing.T, url string, keys func() []string, tool func()) {
	t.Helper()
	neighbor, err := distlock.Open(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer neighbor.Close()
	lock, err := neighbor.Lock(t.Context(), "job")
	if err != nil {
		t.Fatal(err)
	}
	before := slices.Sorted(slices.Values(keys()))
	tool()
	if after := slices.Sorted(slices.Values(keys())); len(before) == 0 || !slices.Equal(before, after) {
		t.Errorf("keys before: %q\nafter: %q", before, after)
	}
	if err := errors.Join(lock.Renew(t.Context()), lock.Unlock()); err != nil {
		t.Errorf("the neighbor's lock: %v", err)
	}
}

// Wipes checks that Wipe removes a scope with those inside it, and nothing else.
func Wipes(t *testing.T, url string, keys func() []string) {
	t.Helper()
	FillScope(t, url, "run-10", time.Hour)
	Harmless(t, url, keys, func() {
		for _, scope := range []string{"", "/", "lock", "locks", "*"} {
			if err := WipeScope(t, url, scope); !errors.Is(err, admin.ErrNoScope) {
				t.Errorf("Wipe of the scope %q: %v, want a refusal", scope, err)
			}
		}
		FillScope(t, url, "run-1", time.Hour)
		FillScope(t, url, "run-1/7", time.Hour)
		if err := WipeScope(t, url, "run-1"); err != nil {
			t.Error(err)
		}
	})
}

// FillScope does a job in a scope, which leaves a mark for the time keep.
func FillScope(t *testing.T, url, scope string, keep time.Duration) {
	t.Helper()
	client, err := distlock.New(OpenDriver(t, url, scope))
	if err != nil {
		t.Fatal(err)
	}
	_, err = distlock.Once(t.Context(), client, "job", keep, func(context.Context, *distlock.Lock) error { return nil })
	if err := errors.Join(err, client.Close()); err != nil {
		t.Fatal(err)
	}
}

// WipeScope wipes a scope.
func WipeScope(t *testing.T, url, scope string) error {
	t.Helper()
	d := OpenDriver(t, url, scope)
	defer func() { _ = d.Close(t.Context()) }()
	return d.(admin.Wiper).Wipe(t.Context())
}

// OpenDriver returns the driver of a URL, in a scope unless that is empty. The caller must close it.
func OpenDriver(t testing.TB, url, scope string) (d driver.Driver) {
	t.Helper()
	u, err := serverurl.Parse(url)
	if err == nil {
		u.Scope = scope
		err = u.Open(t.Context(), func(opened driver.Driver) error { d = opened; return nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	return d
}
