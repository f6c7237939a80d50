package fence_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"example.com/distlock"
	"example.com/distlock/fence"
)

func TestGuard(t *testing.T) {
	var g fence.Guard
	failed := errors.New("failed")
	for _, step := range []struct {
		name  string
		token distlock.Token
		f     error
		want  error
	}{
		{"a", 2, nil, nil},
		{"a", 2, failed, failed},
		{"a", 1, nil, fence.ErrStale},
		{"b", 1, nil, nil},
		{"a", 3, failed, failed}, // also a claim
		{"a", 2, nil, fence.ErrStale},
		{"a", 0, nil, distlock.ErrInvalid},
		{"", 9, nil, distlock.ErrInvalid},
	} {
		called := false
		err := g.Do(step.name, step.token, func() error { called = true; return step.f })
		if !errors.Is(err, step.want) || called != (step.want == step.f) {
			t.Errorf("Do(%q, %v) = %v, called: %t; want %v", step.name, step.token, err, called, step.want)
		}
	}
}

// The race detector and the sum show whether two functions run at once.
func TestGuardRunsOneFunctionAtATime(t *testing.T) {
	var g fence.Guard
	var all sync.WaitGroup
	sum := 0
	for i := range 8 {
		all.Go(func() {
			for range 100 {
				if err := g.Do(fmt.Sprint(i), 1, func() error { sum++; return nil }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	if sum != 800 {
		t.Errorf("lost update: the sum is %d, want 800", sum)
	}
}

func TestStaleErrorText(t *testing.T) {
	for want, e := range map[string]fence.StaleError{
		`fence: a later holder has claimed the data: lock "n", our token 32, latest token 64; if new holders are refused too, as after a change of backend or a restore, raise the fence's generation`: {Name: "n", Token: 32, LatestToken: 64, Generation: 1, LatestGeneration: 1},
		`fence: a later holder has claimed the data: lock "n", our token 64 of generation 0, latest token 32 of generation 1`:                                                                          {Name: "n", Token: 64, LatestToken: 32, LatestGeneration: 1},
	} {
		if got := e.Error(); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
