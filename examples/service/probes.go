package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

func (s *service) serveReady(w http.ResponseWriter, r *http.Request) {
	if err := s.client.Ping(r.Context()); err != nil {
		slog.Warn("not ready", "error", err)
		http.Error(w, "cannot use the lock server", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// serveLive does not ask the lock server, since a restart would not end its outage.
func (s *service) serveLive(w http.ResponseWriter, _ *http.Request) {
	if s.live.overrunning() {
		http.Error(w, "work goes on although its lock is lost", http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ok")
}

// overrunMemory is how long a report of an overrun counts. The Client repeats it every 5 s until the work ends.
const overrunMemory = 7 * time.Second

// liveness notices work that ignores the end of its context. Only a restart can stop such work.
type liveness struct {
	lastOverrun atomic.Pointer[time.Time]
}

func (l *liveness) observe(_ context.Context, e distlock.Event) {
	if e.Kind == distlock.EventOverrun {
		l.lastOverrun.Store(new(e.At))
	}
}

func (l *liveness) overrunning() bool {
	last := l.lastOverrun.Load()
	return last != nil && time.Since(*last) < overrunMemory
}
