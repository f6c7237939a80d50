package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"example.com/distlock"
)

// status is the answer to GET /leader. Leader is empty while nobody leads.
type status struct {
	Self   string         `json:"self"`
	Leader string         `json:"leader"`
	Token  distlock.Token `json:"token,omitzero"`
}

func handler(client *distlock.Client, self string, live *liveness) http.Handler {
	mux := http.NewServeMux()
	// Asking the lock server makes all replicas give the same answer.
	mux.HandleFunc("GET /leader", func(w http.ResponseWriter, r *http.Request) {
		info, err := client.Inspect(r.Context(), election)
		if err != nil {
			slog.Warn("cannot tell who leads", "error", err)
			http.Error(w, "cannot ask the lock server who leads", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(status{self, info.Metadata, info.Token}) // fails if the caller has gone
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, r *http.Request) {
		if err := client.Ping(r.Context()); err != nil {
			slog.Warn("not ready", "error", err)
			http.Error(w, "cannot use the lock server", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	// This probe does not ask the lock server, since a restart would not end its outage.
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) {
		if live.overrunning() {
			http.Error(w, "work goes on although its lock is lost", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})
	return mux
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
