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

// A watch for a prefix gets the events of a whole queue, so it stays open only if no other watch does.
func TestPrefixWatchIsKeptOnlyIfNeeded(t *testing.T) {
	wr := online(t).watcher
	keeps := func(opts ...clientv3.OpOption) bool {
		w := wr.start(t.Context(), time.Minute, t.Name(), opts...)
		wr.stopLater(w)
		return wr.last.Load() == w
	}
	if !keeps(clientv3.WithPrefix()) || !keeps() {
		t.Error("the first watch, or one for a single key, was not kept")
	}
	if keeps(clientv3.WithPrefix()) {
		t.Error("a watch for a prefix has replaced one for a single key")
	}
}
