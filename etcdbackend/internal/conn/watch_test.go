package conn

import (
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// The server refuses a watch, and its stream breaks right after that.
func TestCloseAfterRefusedWatch(t *testing.T) {
	c := online(t, breakStreams(status.Error(codes.Unknown, "lost by the test")))
	closed := make(chan error, 1)
	go func() {
		for range 100 {
			<-c.watcher.Watch(t.Context(), "b", clientv3.WithRange("a")) // an empty range
		}
		closed <- c.Close()
	}()
	select {
	case <-closed:
	case <-bounded(t).Done():
		t.Error("Close has not returned")
	}
}

// Nobody reads the events of the watch that stays open, so they would fill the memory.
func TestLastWatchEnds(t *testing.T) {
	wr := online(t).watcher
	wr.keep = time.Millisecond
	w := wr.start(t.Context(), time.Minute, t.Name())
	wr.stopLater(w)
	select {
	case <-w.events:
	case <-bounded(t).Done():
		t.Error("the watch is still open")
	}
}
