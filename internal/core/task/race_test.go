package task

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var (
	errRefused = errors.New("refused")
	errFinal   = errors.New("wrong password")
)

// A server gives its result after a time, whatever the context says.
type server struct {
	after time.Duration
	err   error
}

func TestRace(t *testing.T) {
	const s, silent = time.Second, time.Hour
	for name, test := range map[string]struct {
		servers   []server
		entrant   int
		err       error
		took      time.Duration
		failures  []error
		discarded []int
	}{
		"healthy":           {servers: []server{{s / 2, nil}, {0, nil}}, took: s / 2, failures: []error{nil}},
		"frozen":            {servers: []server{{silent, nil}, {0, nil}}, entrant: 1, took: s, failures: []error{nil, nil}, discarded: []int{0}},
		"slow, yet first":   {servers: []server{{2 * s, nil}, {2 * s, nil}}, took: 2 * s, failures: []error{nil, nil}, discarded: []int{1}},
		"refusing":          {servers: []server{{0, errRefused}, {0, nil}}, entrant: 1, failures: []error{errRefused, nil}},
		"earlier one fails": {servers: []server{{s + s/4, errRefused}, {s / 2, nil}, {0, nil}}, entrant: 1, took: s + s/2, failures: []error{errRefused, nil}},
		"all fail":          {servers: []server{{3 * s, errRefused}, {0, errRefused}}, err: errRefused, took: 3 * s, failures: []error{errRefused, errRefused}},
		"final failure":     {servers: []server{{0, errFinal}, {0, nil}}, err: errFinal, failures: []error{errFinal}},
		"caller leaves":     {servers: []server{{silent, errRefused}}, entrant: -1, err: context.DeadlineExceeded, took: time.Minute, failures: []error{nil}},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var entrants sync.WaitGroup
			var discarded []int
			began := time.Now()
			got := Race[int]{
				Entrants:  len(test.servers),
				HeadStart: func(int) time.Duration { return s },
				Try: func(_ context.Context, i int) (int, error) {
					time.Sleep(test.servers[i].after)
					return i, test.servers[i].err
				},
				Final:   func(_ int, err error) bool { return err == errFinal },
				Discard: func(i int) { discarded = append(discarded, i) },
				Go:      entrants.Go,
			}.Run(ctx)
			if took := time.Since(began); got.Entrant != test.entrant || got.Err != test.err || took != test.took || !slices.Equal(got.Failures, test.failures) {
				t.Errorf("%s: %+v after %v", name, got, took)
			}
			entrants.Wait()
			if !slices.Equal(discarded, test.discarded) {
				t.Errorf("%s: %v are discarded, want %v", name, discarded, test.discarded)
			}
		})
	}
}

// As in an election, a server refuses at first, while the former leader is frozen.
func TestEntrantTriesAgainWhileAnotherHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		elected := time.Now().Add(5 * time.Second)
		got := Race[int]{
			Entrants:  2,
			HeadStart: func(int) time.Duration { return time.Second },
			Try: func(ctx context.Context, i int) (int, error) {
				if i == 0 {
					Sleep(ctx, time.Hour)
				}
				if i == 0 || time.Now().Before(elected) {
					return i, errRefused
				}
				return i, nil
			},
			Retry: func(ctx context.Context, _ int, _ error) bool { return Sleep(ctx, time.Second) },
		}.Run(t.Context())
		if got.Value != 1 || got.Err != nil || !time.Now().Equal(elected) {
			t.Errorf("%+v, %v after the election", got, time.Since(elected))
		}
	})
}
