package backendtest

import (
	"context"
	"runtime"
	"runtime/metrics"
	"slices"
	"testing"
	"time"

	"example.com/distlock/driver"
)

// ReadList returns the items of the remaining pages, or those before an error.
func ReadList[T driver.Entry | driver.Mark](ctx context.Context, next driver.Pager[T]) (items []T, err error) {
	err = eachPage(ctx, next, func(page []T) { items = append(items, page...) })
	return items, err
}

// eachPage calls f for each page, and gives each page as much time as distlock does.
func eachPage[T driver.Entry | driver.Mark](ctx context.Context, next driver.Pager[T], f func([]T)) error {
	for {
		once, cancel := context.WithTimeout(ctx, 5*time.Second)
		page, more, err := next(once)
		cancel()
		if err != nil {
			return err
		}
		if f(page); !more {
			return nil
		}
	}
}

// WantList checks that a list has exactly these names, and returns its items by name.
func WantList[T driver.Entry | driver.Mark](t testing.TB, next driver.Pager[T], names ...string) map[string]T {
	t.Helper()
	items, err := ReadList(t.Context(), next)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	byName := make(map[string]T)
	for _, item := range items {
		got, byName[nameOf(item)] = append(got, nameOf(item)), item
	}
	slices.Sort(got)
	if want := slices.Sorted(slices.Values(names)); !slices.Equal(got, want) {
		t.Fatalf("the list has %d names, want %d; the first are %q, want %q", len(got), len(want), got[:min(len(got), 20)], want[:min(len(want), 20)])
	}
	return byName
}

func nameOf[T driver.Entry | driver.Mark](item T) string {
	if e, ok := any(item).(driver.Entry); ok {
		return e.Name
	}
	return any(item).(driver.Mark).Name
}

// BenchmarkList lists all n locks of d. It reports the time per lock, the number of pages, and the largest
// heap after a page, garbage included.
func BenchmarkList(b *testing.B, d driver.Lister, n int) {
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	var peak, pages uint64
	runtime.GC()
	for b.Loop() {
		listed := 0
		err := eachPage(b.Context(), d.Locks(""), func(page []driver.Entry) {
			metrics.Read(heap)
			listed, pages, peak = listed+len(page), pages+1, max(peak, heap[0].Value.Uint64())
		})
		if err != nil || listed != n {
			b.Fatalf("listed %d of %d locks: %v", listed, n, err)
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/lock")
	b.ReportMetric(float64(pages)/float64(b.N), "pages/op")
	b.ReportMetric(float64(peak)/1e6, "peak-heap-MB")
}
