package etcdbackend

import (
	"context"
	"strconv"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// A waiter for an exclusive lock watches only its predecessor. Watching all deletions in the queue would
// save the read after each release, but would wake all waiters. These are hand-overs per second on two
// cores, measured with reads through the leader:
//
//	clients with a connection each     2     8    64
//	watch the predecessor            840   730   620
//	watch the queue                  980   870   220
//
// A request to a silent member costs half a second, and a waiter sends two before it has the lock. So
// when a leader falls silent, the slowest of six waiters gets the lock after 2.5 to 3 s with the default
// election timeout, against 2 to 2.6 s if they watch the queue. The median is 2 s with both.

// pollInterval is how often a waiter reads the queue if its watch reports nothing. The
// member that serves the watch may have died without closing the connection. Tests change
// pollInterval.
var pollInterval = time.Second

// watchPause is how long a waiter pauses after its watch has failed.
const watchPause = 250 * time.Millisecond

// A watch waits for the deletion of one key, or of those in a queue.
type watch struct {
	key          string // empty if the watch was not started
	revision     int64  // the watch reports later deletions; 0 if it was not started
	events       clientv3.WatchChan
	useNewStream func() // makes later watches use a new stream
	stop         context.CancelFunc
	end          *time.Timer // set by stopLater
}

// watch starts a watch of the key of p, or none if p is nil.
func (b *backend) watch(ctx context.Context, p *mvccpb.KeyValue) *watch {
	return b.watchKeys(ctx, string(p.GetKey()))
}

// watchKeys starts a watch of key, or none if key is empty. It returns when the server has
// confirmed the watch, or after a timeout. The watch begins at the current revision, since
// the server serves watches from older revisions only every 100 ms.
func (b *backend) watchKeys(ctx context.Context, key string, opts ...clientv3.OpOption) *watch {
	n := b.stream.Load()
	w := &watch{useNewStream: func() {
		if b.watchConn.opening.Load() == 0 { // otherwise the stream waits for a login, as a new one would
			b.stream.CompareAndSwap(n, n+1)
		}
	}}
	if key == "" {
		return w
	}
	// The client library uses one stream for all watches with the same metadata.
	md := metadata.Pairs("distlock-stream", strconv.FormatInt(n, 10))
	watchCtx := clientv3.WithRequireLeader(metadata.NewOutgoingContext(context.WithoutCancel(ctx), md))
	watchCtx, w.stop = context.WithCancel(watchCtx) // the watch may outlive ctx; see stopLater
	defer context.AfterFunc(ctx, w.stop)()
	defer time.AfterFunc(b.timeout(), func() { w.useNewStream(); w.stop() }).Stop()
	w.events = b.watcher.Watch(watchCtx, key, append(opts, clientv3.WithFilterPut(), clientv3.WithCreatedNotify())...)
	select {
	case r := <-w.events:
		w.key = key
		if r.Created {
			w.revision = r.Header.Revision
		}
	case <-watchCtx.Done():
	}
	return w
}

// keepWatch limits how long a watch stays open after its wait. Tests change it.
var keepWatch = 10 * time.Second

// stopLater leaves w open until stopLater is called for another watch. The client library
// closes a stream with its last watch, and opening a new stream for each lock would be
// slow. But it also keeps all events that nobody reads, so w ends after keepWatch.
func (b *backend) stopLater(w *watch) {
	if w.key == "" {
		return
	}
	w.end = time.AfterFunc(keepWatch, w.stop)
	if last := b.lastWatch.Swap(w); last != nil {
		last.end.Stop()
		last.stop()
	}
}

// wait returns the next deletions, or none after pollInterval. It
// returns false if ctx is done, or after a pause if the watch has failed.
func (w *watch) wait(ctx context.Context) (deleted []*clientv3.Event, ok bool) {
	select {
	case r := <-w.events:
		if len(r.Events) > 0 {
			return r.Events, true
		}
		w.useNewStream()
	case <-time.After(pollInterval):
		return nil, true
	case <-ctx.Done():
		return nil, false
	}
	select {
	case <-time.After(watchPause):
	case <-ctx.Done():
	}
	return nil, false
}
