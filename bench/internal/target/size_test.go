package target

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// The etcd of the tests runs without its profiler, so a fake plays that.
func TestEtcdMemory(t *testing.T) {
	for page, want := range map[string]float64{
		"# Alloc = 1\n# HeapAlloc = 300\n# Stack = 20 / 40\n": 320,
		"# HeapAlloc = 300\n": 0, // an error
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) }))
		got, err := etcdMemory(t.Context(), server.Listener.Addr().String())
		server.Close()
		if (err != nil) != (want == 0) || err == nil && got != want {
			t.Errorf("%q: got %v, want %v; error: %v", page, got, want, err)
		}
	}
}
