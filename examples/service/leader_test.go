package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock"
	"example.com/distlock/fence"
)

// candidate starts a replica that stands for election. Replicas lead in the order of their start.
func (f *fleet) candidate(name string) (s *service, stop func()) {
	s = f.replica(nil)
	s.self = name
	return s, f.start(s.lead)
}

// start runs a part of a replica until stop is called or the test ends.
func (f *fleet) start(part func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := part(ctx); err != nil {
			f.t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	f.t.Cleanup(stop)
	synctest.Wait()
	return stop
}

// wantLeader checks the leader that s names, and the number of batches.
func (f *fleet) wantLeader(s *service, leader string, batches int) {
	f.t.Helper()
	synctest.Wait()
	var answer status
	must(f.t, json.NewDecoder(f.request(s, http.MethodGet, "/leader", http.StatusOK).Body).Decode(&answer))
	var got int
	must(f.t, f.db.QueryRow(`SELECT batch FROM progress`).Scan(&got))
	if answer.Self != s.self || answer.Leader != leader || got != batches {
		f.t.Errorf("got %+v after %d batches, want the leader %q after %d", answer, got, leader, batches)
	}
}

func TestOneLeaderAndTakeover(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		_, stopA := f.candidate("a")
		_, stopB := f.candidate("b")
		c, stopC := f.candidate("c")
		time.Sleep(5 * interval / 2)
		f.wantLeader(c, "a", 3)

		stopA() // b takes over before any time has passed
		f.wantLeader(c, "b", 4)

		f.store.Revoke(election)
		f.wantLeader(c, "c", 5)
		time.Sleep(5 * interval / 2) // b adds nothing
		f.wantLeader(c, "c", 7)

		stopB()
		stopC()
		f.wantLeader(c, "", 7)
	})
}

func TestHungLeaderIsReplaced(t *testing.T) {
	for name, outage := range map[string]time.Duration{"at once": 0, "after an outage": 2 * interval} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				hung := f.replica(nil)
				hung.self = "hung"
				hung.batch = func(context.Context, *sql.Tx) (int64, error) {
					<-t.Context().Done()
					return 0, nil
				}
				f.start(hung.lead)
				next, _ := f.candidate("next")
				time.Sleep(maxStall - time.Second)
				f.wantLeader(next, "hung", 0)

				f.store.SetError(errDown)
				time.Sleep(outage)
				f.store.SetError(nil)
				time.Sleep(3 * time.Second)
				f.wantLeader(next, "next", 1)
				f.request(hung, http.MethodGet, "/livez", http.StatusServiceUnavailable)
			})
		})
	}
}

func TestHealthyLeaderStays(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		f.candidate("a")
		b, _ := f.candidate("b")
		const term = maxStall + interval
		time.Sleep(term)
		f.wantLeader(b, "a", 1+int(term/interval))
	})
}

func TestFenceRefusesFormerLeader(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		paused := f.replica(nil)
		lock, err := paused.client.Lock(t.Context(), election)
		must(t, err)
		f.candidate("next")
		f.store.Revoke(election)
		f.wantLeader(paused, "next", 1)

		// The former leader wakes up, and its context has not ended yet.
		ctx, cancel := context.WithTimeout(t.Context(), interval/2)
		defer cancel()
		if err := paused.processBatches(ctx, lock); !errors.Is(err, fence.ErrStale) {
			t.Errorf("got %v, want ErrStale", err)
		}
		f.wantLeader(paused, "next", 1)
	})
}

func TestLeaderStaysAliveInAnOutage(t *testing.T) {
	inFleet(t, func(_ *testing.T, f *fleet) {
		s, _ := f.candidate("a")
		f.store.SetError(errDown)
		for range 60 { // the leader loses its lock, and stops in time
			f.request(s, http.MethodGet, "/leader", http.StatusServiceUnavailable)
			f.request(s, http.MethodGet, "/livez", http.StatusOK)
			time.Sleep(time.Second)
		}
	})
}

func TestWorkGoesOnAfterLoss(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		s := f.replica(nil)
		distlock.Do(t.Context(), s.client, election, func(context.Context, *distlock.Lock) error {
			f.request(s, http.MethodGet, "/livez", http.StatusOK)
			f.store.Revoke(election)
			time.Sleep(2 * time.Second)
			for range 60 { // also between the reports
				f.request(s, http.MethodGet, "/livez", http.StatusServiceUnavailable)
				time.Sleep(time.Second)
			}
			return nil
		})
		time.Sleep(overrunMemory)
		f.request(s, http.MethodGet, "/livez", http.StatusOK)
	})
}
