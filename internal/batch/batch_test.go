package batch

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// roundTrip is how long the server of these tests needs for a request.
const roundTrip = 5 * time.Millisecond

// A server records the requests that it receives. It replies to each call with the call
// and an exclamation mark.
type server struct {
	mu       sync.Mutex
	requests [][]string
	canceled int // requests whose context ended before the reply
}

func (s *server) send(ctx context.Context, calls []string) []string {
	s.mu.Lock()
	s.requests = append(s.requests, calls)
	s.mu.Unlock()
	select {
	case <-time.After(roundTrip):
	case <-ctx.Done():
		s.mu.Lock()
		s.canceled++
		s.mu.Unlock()
	}
	var replies []string
	for _, c := range calls {
		replies = append(replies, c+"!")
	}
	return replies
}

// run runs f with a Batcher in virtual time. It fails if a goroutine is left after Close.
func run(t *testing.T, inFlight, size int, f func(t *testing.T, s *server, b *Batcher[string, string])) {
	synctest.Test(t, func(t *testing.T) {
		s := &server{}
		b := New(inFlight, size, s.send)
		defer b.Close()
		f(t, s, b)
	})
}

// do makes one call after another in separate goroutines. Each must get its own reply.
func do(t *testing.T, b *Batcher[string, string], calls ...string) *sync.WaitGroup {
	var wg sync.WaitGroup
	for _, c := range calls {
		wg.Go(func() {
			if r, sent, err := b.Do(t.Context(), c); r != c+"!" || !sent || err != nil {
				t.Errorf("Do(%q) = %q, %t, %v", c, r, sent, err)
			}
		})
		synctest.Wait()
	}
	return &wg
}

func (s *server) want(t *testing.T, requests ...string) {
	t.Helper()
	if got, want := fmt.Sprint(s.requests), fmt.Sprint(requests); got != want {
		t.Errorf("requests %s, want %s", got, want)
	}
}

func TestLoneCallIsSentAtOnce(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		began := time.Now()
		do(t, b, "a").Wait()
		do(t, b, "b").Wait()
		if d := time.Since(began); d != 2*roundTrip {
			t.Errorf("two calls took %v", d)
		}
		s.want(t, "[a]", "[b]")
	})
}

func TestCallsGatherWhileRequestsAreInFlight(t *testing.T) {
	run(t, 2, 3, func(t *testing.T, s *server, b *Batcher[string, string]) {
		began := time.Now()
		do(t, b, "a", "b", "c", "d", "e", "f").Wait()
		if d := time.Since(began); d != 2*roundTrip {
			t.Errorf("six calls took %v", d)
		}
		slices.SortFunc(s.requests, slices.Compare) // the last two start at the same moment
		s.want(t, "[a]", "[b]", "[c d e]", "[f]")
	})
}

// In a program that computes, each yield would cost a lone caller several time slices.
func TestYieldsFirstOnlyAfterSharedRequest(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, _ *server, b *Batcher[string, string]) {
		for _, calls := range [][]string{{"a"}, {"b", "c", "d"}, {"e"}} {
			do(t, b, calls...).Wait()
			if synctest.Wait(); b.gather != (len(calls) > 1) {
				t.Errorf("after %q, the next request yields first: %t", calls, b.gather)
			}
		}
	})
}

// The slow callback stands for goroutines that keep the cores once they have their replies.
func TestNoYieldAfterSlowOne(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		callers := do(t, b, "a", "b")
		callers.Add(1)
		if err := b.Go(time.Time{}, "c", func(string) { time.Sleep(timeSlice); callers.Done() }); err != nil {
			t.Fatal(err)
		}
		callers.Wait()
		s.want(t, "[a]", "[b c]")
		if synctest.Wait(); b.gather {
			t.Error("the next request yields first")
		}
	})
}

func TestEven(t *testing.T) {
	run(t, 10, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		b.Even = true
		do(t, b, "a", "b", "c", "d", "e", "f", "g", "h", "i").Wait()
		s.want(t, "[a]", "[b c]", "[d e f]", "[g h i]")
	})
}

// A call is withdrawn if its deadline passes before it is sent. The others keep their replies.
func TestWithdraw(t *testing.T) {
	run(t, 1, 4, func(t *testing.T, s *server, b *Batcher[string, string]) {
		var wg sync.WaitGroup
		withdraw := func(after time.Duration) {
			wg.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), after)
				defer cancel()
				if _, sent, err := b.Do(ctx, "withdrawn"); sent || !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("after %v: sent: %t, %v", after, sent, err)
				}
			})
			synctest.Wait()
		}
		wg.Go(do(t, b, "a").Wait)
		withdraw(roundTrip / 2)
		wg.Go(do(t, b, "b").Wait)
		withdraw(roundTrip / 3)
		wg.Go(do(t, b, "c").Wait)
		withdraw(roundTrip / 2) // alone in its request
		withdraw(0)
		wg.Wait()
		do(t, b, "d").Wait()
		s.want(t, "[a]", "[b c]", "[d]")
	})
}

// A caller watches its context only if the reply is late.
func TestCancel(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, _ *server, b *Batcher[string, string]) {
		ctx, cancel := context.WithCancel(t.Context())
		b.send = func(request context.Context, calls []string) []string {
			cancel()
			<-request.Done()
			return calls
		}
		began := time.Now()
		if _, sent, err := b.Do(ctx, "a"); !sent || !errors.Is(err, context.Canceled) || time.Since(began) != unwatched {
			t.Errorf("after %v: sent: %t, %v", time.Since(began), sent, err)
		}
	})
}

// A caller can leave while its request is in flight. The request goes on for the others,
// and is canceled when the last caller has left.
func TestCallersLeaveDuringRequest(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		leave := func() {
			ctx, cancel := context.WithTimeout(t.Context(), roundTrip*3/2)
			defer cancel()
			began := time.Now()
			if _, sent, err := b.Do(ctx, "left"); !sent || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("sent: %t, %v", sent, err)
			}
			if d := time.Since(began); d != roundTrip*3/2 {
				t.Errorf("Do returned after %v", d)
			}
		}
		others := do(t, b, "a", "b")
		leave()
		others.Wait()
		if s.canceled != 0 {
			t.Error("a request was canceled although a caller was waiting")
		}
		others = do(t, b, "c")
		var leaving sync.WaitGroup
		leaving.Go(leave)
		leaving.Go(leave)
		leaving.Wait()
		others.Wait()
		synctest.Wait()
		if s.canceled != 1 {
			t.Errorf("%d requests were canceled, want 1", s.canceled)
		}
	})
}

// A connection that has died silently must not hold up calls that could use another one.
func TestSlowRequestDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dead := make(chan struct{})
		b := New(2, 10, func(_ context.Context, calls []string) []string {
			if calls[0] == "dead" {
				<-dead
			}
			return calls
		})
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() { _, _, _ = b.Do(t.Context(), "dead") })
			synctest.Wait()
		}
		for i := range 3 {
			began := time.Now()
			if _, _, err := b.Do(t.Context(), "alive"); err != nil || i > 0 && time.Since(began) > 0 || time.Since(began) > b.Slow {
				t.Errorf("call %d took %v (error %v)", i, time.Since(began), err)
			}
		}
		close(dead)
		wg.Wait()
		synctest.Wait()
		if len(b.inFlight) != 0 {
			t.Errorf("%d requests count as in flight, want 0", len(b.inFlight))
		}
		b.Close()
	})
}

// The deadline of a request is a little later than those of its callers.
func TestDeadline(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, _ *server, b *Batcher[string, string]) {
		began := time.Now()
		var deadlines []time.Duration
		b.send = func(ctx context.Context, calls []string) []string {
			end, _ := ctx.Deadline()
			deadlines = append(deadlines, end.Sub(began)-grace)
			time.Sleep(roundTrip)
			return calls
		}
		var callers sync.WaitGroup
		for _, limit := range []time.Duration{time.Second, 3 * time.Second, 2 * time.Second} {
			callers.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				_, _, _ = b.Do(ctx, "x")
			})
			synctest.Wait()
		}
		callers.Wait()
		if got := fmt.Sprint(deadlines); got != "[1s 3s]" {
			t.Errorf("deadlines of the requests: %s, want [1s 3s]", got)
		}
	})
}

func TestClose(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		earlier := do(t, b, "a", "b")
		b.Close()
		b.Close()
		if _, sent, err := b.Do(t.Context(), "late"); sent || !errors.Is(err, ErrClosed) {
			t.Errorf("Do after Close: sent: %t, %v", sent, err)
		}
		earlier.Wait()
		s.want(t, "[a]", "[b]")
	})
}

// A request may end just when it stops to count as in flight.
func TestRequestEndsWhenItIsSlow(t *testing.T) {
	var wg sync.WaitGroup
	for range 200 {
		b := New(2, 3, func(_ context.Context, calls []int) []int {
			time.Sleep(time.Millisecond)
			return calls
		})
		b.Slow = time.Millisecond
		wg.Go(func() {
			defer b.Close()
			var callers sync.WaitGroup
			for range 6 {
				callers.Go(func() {
					for i := range 10 {
						_, _, _ = b.Do(t.Context(), i)
					}
				})
			}
			callers.Wait()
			for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(time.Millisecond) {
				b.mu.Lock()
				n := len(b.inFlight)
				b.mu.Unlock()
				if n == 0 {
					return
				}
				if n < 0 || time.Now().After(deadline) {
					t.Errorf("%d requests count as in flight, want 0", n)
					return
				}
			}
		})
	}
	wg.Wait()
}

// Many callers with random deadlines get their own replies or the error of their context.
func TestConcurrentCallers(t *testing.T) {
	b := New(3, 7, func(_ context.Context, calls []int) []int { return slices.Clone(calls) })
	defer b.Close()
	var wg sync.WaitGroup
	for i := range 50 {
		wg.Go(func() {
			for j := range 200 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i*j)*100*time.Nanosecond)
				if r, _, err := b.Do(ctx, i*1000+j); err == nil && r != i*1000+j {
					t.Errorf("Do(%d) = %d", i*1000+j, r)
				}
				cancel()
			}
		})
	}
	wg.Wait()
}

func BenchmarkLoneCall(b *testing.B) {
	s := New(1, 1, func(_ context.Context, calls []int) []int { return calls })
	defer s.Close()
	for b.Loop() {
		if _, _, err := s.Do(b.Context(), 1); err != nil {
			b.Fatal(err)
		}
	}
}

// Calls of Go share requests, and each gets its own reply.
func TestGo(t *testing.T) {
	run(t, 1, 10, func(t *testing.T, s *server, b *Batcher[string, string]) {
		var wg sync.WaitGroup
		for _, c := range []string{"a", "b", "c"} {
			wg.Add(1)
			if err := b.Go(time.Now().Add(time.Second), c, func(r string) {
				defer wg.Done()
				if r != c+"!" {
					t.Errorf("reply to %q is %q", c, r)
				}
			}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
		}
		wg.Wait()
		s.want(t, "[a]", "[b c]")
		b.Close()
		if err := b.Go(time.Time{}, "d", func(string) { t.Error("reply after Close") }); !errors.Is(err, ErrClosed) {
			t.Errorf("Go after Close: %v", err)
		}
	})
}

func TestCallsDoNotPileUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := make(chan struct{})
		b := New(1, 256, func(_ context.Context, calls []int) []int { <-silent; return calls })
		defer b.Close()
		defer close(silent)
		for i := range 2 * maxWaiting {
			_ = b.Go(time.Time{}, i, func(int) {})
		}
		synctest.Wait()
		if n := b.Waiting(); n > maxWaiting {
			t.Errorf("%d calls wait, want at most %d", n, maxWaiting)
		}
	})
}
