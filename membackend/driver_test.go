package membackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/memserver"
	"example.com/distlock/internal/test/expect"
)

// A fullDriver has all optional interfaces that the comparison with the simulator uses.
type fullDriver interface {
	driver.Sharer
	driver.Extender
	driver.Lister
}

// The core's tests run on the simulator, and those of programs on this driver. So the two must give the same answers.
func TestAgreesWithTheSimulator(t *testing.T) {
	for seed := range uint64(200) {
		var got, want []string
		synctest.Test(t, func(*testing.T) {
			store := NewStore()
			got = randomRequests(&backend{store: store}, store.Revoke, seed)
		})
		synctest.Test(t, func(*testing.T) {
			store := memserver.NewStore()
			want = randomRequests(memserver.NewDriver(store, nil).(fullDriver), store.Expire, seed)
		})
		for i := range want {
			if got[i] != want[i] {
				t.Fatalf("seed %d, request %d:\ngot  %s\nwant %s", seed, i, got[i], want[i])
			}
		}
	}
}

// randomRequests sends the requests that seed determines, and returns the answers as text. It leaves out the
// numbers, since locks that expire at the same instant do so in any order.
func randomRequests(d fullDriver, revoke func(name string) bool, seed uint64) (answers []string) {
	ctx, random := context.Background(), rand.New(rand.NewPCG(seed, 0))
	note := func(answer ...any) { answers = append(answers, fmt.Sprintln(answer...)) }
	names := []string{"a", "ab", "b"}
	var locks []driver.Lock // that have joined a queue, the latest last
	for step := range 300 {
		ttl := time.Duration(1+random.IntN(20)) * time.Second
		name := names[random.IntN(len(names))]
		r := driver.Request{Name: name, TTL: ttl, Metadata: strconv.Itoa(step), Lost: func(error) {}}
		fresh := d.NewLock(r)
		if limit := []int{exclusive, exclusive, 2, 2, readLock}[random.IntN(5)]; limit != exclusive {
			fresh = d.NewSharedLock(r, limit)
		}
		earlier := fresh
		if len(locks) > 0 {
			earlier = locks[len(locks)-1-random.IntN(min(len(locks), 8))]
		}
		holders, err := d.Holders(ctx, name)
		var number uint64
		if len(holders) > 0 {
			number = holders[random.IntN(len(holders))].Number
		}
		for i := range holders {
			holders[i].Number = 0
		}
		note("Holders", holders, err)

		switch random.IntN(14) {
		case 0:
			number, err := fresh.Acquire(ctx)
			held, _ := errors.AsType[*driver.HeldError](err)
			note("Acquire", number > 0, err, cmp.Or(held, new(driver.HeldError)).Remaining)
		case 1, 2, 3, 4:
			number, granted, err := fresh.(driver.Queuer).Enqueue(ctx)
			note("Enqueue", number > 0, granted, err)
			if err == nil {
				locks = append(locks, fresh)
			}
		case 5:
			note("Renew", earlier.Renew(ctx))
		case 6, 7:
			note("Release", earlier.Release(ctx))
		case 8:
			note("Mark", earlier.(driver.Marker).Mark(ctx, ttl))
		case 9:
			note("Remove", d.Remove(ctx, name, number))
		case 10:
			note("Extend", d.Extend(ctx, name, number, ttl))
		case 11:
			found, err := d.Forget(ctx, name)
			note("Forget", found, err, "Revoke", revoke(name))
		case 12:
			entries, _, _ := d.Locks(name)(ctx)
			for i := range entries {
				entries[i].Number = 0
			}
			slices.SortFunc(entries, func(a, b driver.Entry) int { return cmp.Compare(a.Name, b.Name) })
			marks, _, _ := d.Marks(name)(ctx)
			slices.SortFunc(marks, func(a, b driver.Mark) int { return cmp.Compare(a.Name, b.Name) })
			note("lists", entries, marks)
		case 13:
			for range random.IntN(5) {
				time.Sleep(time.Second)
				d.Locks("")(ctx) // the simulator notices only in a request that a waiter has expired
			}
		}
	}
	return answers
}

func newLock(s *Store, name string, ttl time.Duration) *lock {
	return (&backend{store: s}).NewLock(driver.Request{Name: name, TTL: ttl, Lost: func(error) {}}).(*lock)
}

// Nobody asks for these names again, and nobody lists them.
func TestExpiredNamesTakeNoMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const perRound = 10
		store := NewStore()
		for round := range 50 {
			for i := range perRound {
				name := fmt.Sprint(round, "/", i)
				holder, waiter := newLock(store, name, time.Second), newLock(store, name, 2*time.Second)
				_, err := holder.Acquire(t.Context())
				expect.NoError(t, err)
				expect.NoError(t, holder.Mark(t.Context(), time.Second))
				_, _, err = waiter.Enqueue(t.Context())
				expect.NoError(t, err)
			}
			time.Sleep(time.Minute)
		}
		store.enter()
		defer store.end()
		if len(store.queues) > 0 || len(store.marks) > 2*perRound {
			t.Errorf("the Store has %d queues and %d marks, want none and at most %d", len(store.queues), len(store.marks), 2*perRound)
		}
	})
}

func TestRequestsGoByTheClockIfTheTimerIsLate(t *testing.T) {
	for what, seesExpiry := range map[string]func(ctx context.Context, l *lock) bool{
		"Renew":   func(ctx context.Context, l *lock) bool { return errors.Is(l.Renew(ctx), driver.ErrNotHeld) },
		"Release": func(ctx context.Context, l *lock) bool { return errors.Is(l.Release(ctx), driver.ErrNotHeld) },
		"Mark":    func(ctx context.Context, l *lock) bool { return errors.Is(l.Mark(ctx, time.Hour), driver.ErrNotHeld) },
		"Revoke":  func(_ context.Context, l *lock) bool { return !l.store.Revoke("n") },
		"a rival": func(ctx context.Context, l *lock) bool {
			_, err := newLock(l.store, "n", time.Second).Acquire(ctx)
			return err == nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newLock(NewStore(), "n", time.Second)
			_, err := l.Acquire(t.Context())
			expect.NoError(t, err)
			l.timer.Stop()
			time.Sleep(time.Second)
			if !seesExpiry(t.Context(), l) {
				t.Errorf("%s treats an expired lock as held", what)
			}
		})
	}
}

// A TTL of a nanosecond stands for a process that stalls inside a request.
func TestNothingExpiresDuringARequest(t *testing.T) {
	number, err := newLock(NewStore(), "n", time.Nanosecond).Acquire(t.Context())
	if number != 1 || err != nil {
		t.Errorf("Acquire: %d, %v, want the first number", number, err)
	}
}

func TestLateRequestDoesNotAcquire(t *testing.T) {
	for what, end := range map[string]func(l *lock){
		"Release": func(l *lock) { l.Release(t.Context()) },
		"Revoke":  func(l *lock) { l.store.Revoke("n") },
	} {
		l := newLock(NewStore(), "n", time.Hour)
		_, err := l.Acquire(t.Context())
		expect.NoError(t, err)
		end(l)
		if _, err := l.Acquire(t.Context()); err == nil {
			t.Errorf("Acquire has succeeded after %s", what)
		}
	}
}
