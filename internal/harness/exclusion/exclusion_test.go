package exclusion

import (
	"errors"
	"testing"

	"example.com/distlock"
	"example.com/distlock/membackend"
)

// want checks that err matches exactly these violations.
func want(t *testing.T, err error, twoHolders, disorder bool) {
	t.Helper()
	if errors.Is(err, ErrTwoHolders) != twoHolders || errors.Is(err, ErrDisorder) != disorder || (err != nil) != (twoHolders || disorder) {
		t.Errorf("got %v, want ErrTwoHolders %t and ErrDisorder %t", err, twoHolders, disorder)
	}
}

func TestHolders(t *testing.T) {
	for limit, room := range map[int]int{0: 1, 1: 1, 3: 3} {
		h := Holders{Limit: limit}
		for range room {
			want(t, h.Enter(), false, false)
		}
		want(t, h.Enter(), true, false)
		h.Leave()
		h.Leave()
		want(t, h.Enter(), false, false)
		if h.Peak() != room+1 {
			t.Errorf("limit %d: the peak is %d, want %d", limit, h.Peak(), room+1)
		}
	}
}

func TestTokens(t *testing.T) {
	var tokens Tokens
	want(t, tokens.Next(0), false, true)
	want(t, tokens.Next(5), false, false)
	want(t, tokens.Next(5), false, true)
	want(t, tokens.Next(3), false, true)
	want(t, tokens.Next(4), false, true)
	if tokens.Highest() != 5 {
		t.Errorf("the highest token is %d, want 5", tokens.Highest())
	}
	want(t, tokens.Next(6), false, false)
}

type lease struct{ err error }

func (l *lease) Err() error { return l.err }

func TestLeasesExcuseKnownLoss(t *testing.T) {
	var l Leases
	a, b, c := new(lease), new(lease), new(lease)
	want(t, l.Acquired(a), false, false)
	a.err = distlock.ErrLost
	want(t, l.Acquired(b), false, false)
	want(t, l.Acquired(a), false, false) // a late report does not replace b
	l.Releasing(a)                       // nor does a late release
	want(t, l.Acquired(c), true, false)
	l.Releasing(c)
	want(t, l.Acquired(new(lease)), false, false)
}

func TestLeasesCheckTokens(t *testing.T) {
	client, err := membackend.New(membackend.NewStore())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	lock, err := client.TryLock(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	var l Leases
	want(t, l.Acquired(lock), false, false)
	want(t, l.Acquired(lock), true, true)
	l.Releasing(lock)
	want(t, l.Acquired(lock), false, true)
}
