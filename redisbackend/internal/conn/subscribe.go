package conn

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/redisconn"
)

// A subscriber keeps subscriptions alive. It has one connection or, in a Cluster, one for
// each shard with subscriptions. One goroutine reads each connection.
//
// If a connection fails, the subscriber opens a new one and subscribes to the channels again.
// go-redis could do this itself, but not in a Cluster: it would subscribe to channels of
// several slots in one command, which the server refuses. Nor would it follow a slot that
// moves to another shard.
type subscriber struct {
	c       redis.UniversalClient
	shards  *shards // nil unless c is a ClusterClient
	maxIdle time.Duration
	keep    func() bool // see KeepListening
	failed  atomic.Bool // the latest Subscribe has failed

	ctx     context.Context // canceled by close
	cancel  context.CancelFunc
	readers sync.WaitGroup

	mu            sync.Mutex
	failures      int                                   // number of connections that failed in a row
	subscriptions map[string]map[*subscription]struct{} // by channel
	conns         map[string]*listener                  // by address of the shard; "" without a Cluster
}

// maxIdle is the time without a message after which the subscriber pings the server. If
// no reply comes within the same time, the subscriber replaces the connection.
const maxIdle = 5 * time.Second

// reconnectBackoff has the mean pauses before a new connection, while connections fail in a row.
var reconnectBackoff = task.Backoff{First: 25 * time.Millisecond, Max: time.Second, Factor: 2}

// subscription is one caller's subscription to a channel. subscriber.mu guards ready and latest.
type subscription struct {
	wants    func(message string) bool
	notified chan struct{} // buffered: one notification is enough
	ready    chan error    // receives the result of Subscribe; buffered; nil after that
	latest   string        // of the messages that it wants
}

// A listener is a connection for subscriptions.
type listener struct {
	ps       *redis.PubSub
	channels map[string]struct{}
	left     bool // closed by LeaveOldPrimaries
}

func newSubscriber(c redis.UniversalClient, s *shards) *subscriber {
	n := &subscriber{
		c:             c,
		shards:        s,
		maxIdle:       maxIdle,
		keep:          func() bool { return false },
		subscriptions: make(map[string]map[*subscription]struct{}),
		conns:         make(map[string]*listener),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n
}

func (n *subscriber) subscribe(cn *listener, channel string) error {
	if n.shards.shardedChannels() {
		return cn.ps.SSubscribe(n.ctx, channel)
	}
	return cn.ps.Subscribe(n.ctx, channel)
}

func (n *subscriber) unsubscribe(cn *listener, channel string) error {
	if n.shards.shardedChannels() {
		return cn.ps.SUnsubscribe(n.ctx, channel)
	}
	return cn.ps.Unsubscribe(n.ctx, channel)
}

// Subscribe listens to a channel until stop is called. It sends a notification after each message that
// the caller wants, and whenever one may have been missed.
func (c *Conn) Subscribe(ctx context.Context, channel string, wants func(message string) bool) (_ <-chan struct{}, stop func(), _ error) {
	n, ready := c.subscriber, make(chan error, 1)
	s := &subscription{wants: wants, notified: make(chan struct{}, 1), ready: ready}
	n.mu.Lock()
	if n.subscriptions[channel] == nil {
		n.subscriptions[channel] = make(map[*subscription]struct{})
	}
	n.subscriptions[channel][s] = struct{}{}
	if n.ctx.Err() == nil {
		n.readers.Go(func() { n.listen(channel) }) // in the background, since it may hang
	}
	n.mu.Unlock()
	stop = func() { n.remove(channel, s) }
	var err error
	select {
	case err = <-ready:
	case <-ctx.Done():
		err = ctx.Err()
	case <-n.ctx.Done():
		err = redis.ErrClosed
	}
	if n.failed.Store(err != nil); err != nil {
		stop()
		return nil, nil, c.Failure(err)
	}
	return s.notified, stop, nil
}

// KeepListening keeps a connection without subscriptions open while keep returns true, since the next
// waiter would need a new one. Call it before Subscribe.
func (c *Conn) KeepListening(keep func() bool) { c.subscriber.keep = keep }

// Latest calls f with the latest message that each subscription to a channel has wanted.
func (c *Conn) Latest(channel string, f func(message string)) {
	c.subscriber.each(channel, func(s *subscription) { f(s.latest) })
}

// Unsubscribed reports whether the latest Subscribe has failed.
func (c *Conn) Unsubscribed() bool { return c.subscriber.failed.Load() }

// remove ends a subscription. After the last one of a channel, it unsubscribes. That may overtake a
// call of listen, or be overtaken by one. receive corrects both.
func (n *subscriber) remove(channel string, s *subscription) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if delete(n.subscriptions[channel], s); len(n.subscriptions[channel]) > 0 {
		return
	}
	delete(n.subscriptions, channel)
	for _, cn := range n.conns {
		if _, ok := cn.channels[channel]; ok && n.ctx.Err() == nil {
			delete(cn.channels, channel)
			n.readers.Go(func() { _ = n.unsubscribe(cn, channel) }) // an error also makes read fail
		}
	}
}

// primary returns the server that publishes on a channel, and its key in n.conns.
func (n *subscriber) primary(channel string) (addr string, _ redis.UniversalClient) {
	if n.shards != nil {
		// If this lookup fails, a subscription repeats it and fails too. Then read reports the error.
		if node := n.shards.primary(n.ctx, channel); node != nil {
			return node.Options().Addr, node
		}
	}
	return "", n.c
}

// LeaveOldPrimaries makes the subscriptions move to a new primary. go-redis leaves them at the old
// one, which may stay silent for many seconds before it closes the connection.
func (c *Conn) LeaveOldPrimaries() {
	n := c.subscriber
	n.mu.Lock()
	defer n.mu.Unlock()
	for addr, cn := range n.conns {
		for channel := range cn.channels {
			if now, _ := n.primary(channel); (addr == "" || addr != now) && !cn.left && n.ctx.Err() == nil {
				cn.left = true
				n.readers.Go(func() { _ = cn.ps.Close() }) // makes read subscribe again
			}
		}
	}
}

// listen subscribes to a channel. It ignores errors, since they also make read fail, and read
// reports them.
func (n *subscriber) listen(channel string) {
	addr, shard := n.primary(channel)
	n.mu.Lock()
	if n.ctx.Err() != nil || n.subscriptions[channel] == nil {
		n.mu.Unlock()
		return
	}
	cn := n.conns[addr]
	if cn == nil {
		cn = &listener{ps: shard.Subscribe(n.ctx), channels: make(map[string]struct{})}
		n.conns[addr] = cn
		n.readers.Go(func() { n.read(addr, cn) })
	}
	cn.channels[channel] = struct{}{}
	n.mu.Unlock()
	_ = n.subscribe(cn, channel)
}

// read handles the messages of a connection until it is no longer needed, or fails. After a failure,
// it subscribes to the channels again, on a new connection.
func (n *subscriber) read(addr string, cn *listener) {
	began := time.Now()
	var err error
	for ; err == nil; err = n.receive(cn) {
		if n.retire(addr, cn) {
			_ = cn.ps.Close()
			return
		}
	}
	_ = cn.ps.Close()
	n.mu.Lock()
	delete(n.conns, addr)
	// A short connection does not end the series of failures: the server may close each new
	// connection at once.
	if time.Since(began) > time.Second {
		n.failures = 0
	}
	pause := reconnectBackoff.Pause(n.failures)
	n.failures++
	failed := !cn.left
	n.mu.Unlock()
	if failed {
		for channel := range cn.channels {
			n.each(channel, func(s *subscription) { s.answer(err) })
		}
	}
	if n.shards != nil {
		n.shards.reload() // the shard may have a new address
	}
	if !task.Sleep(n.ctx, task.About(pause)) {
		return
	}
	for channel := range cn.channels {
		n.listen(channel)
	}
}

// retire forgets cn if it is no longer needed, and reports that.
func (n *subscriber) retire(addr string, cn *listener) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(cn.channels) > 0 || n.keep() {
		return false
	}
	delete(n.conns, addr)
	return true
}

// receive handles the next message.
func (n *subscriber) receive(cn *listener) error {
	msg, err := redisconn.Receive(n.ctx, cn.ps, n.maxIdle)
	if err != nil {
		return err
	}

	switch msg := msg.(type) {
	case *redis.Message:
		n.each(msg.Channel, func(s *subscription) {
			if s.wants(msg.Payload) {
				s.latest = msg.Payload
				s.notify()
			}
		})
	case *redis.Subscription:
		ended := strings.HasSuffix(msg.Kind, "unsubscribe")
		n.mu.Lock()
		_, wanted := cn.channels[msg.Channel] // remove unsubscribes only from the channels that cn lists
		n.mu.Unlock()
		switch {
		case !ended && wanted:
			n.each(msg.Channel, func(s *subscription) { s.answer(nil) })
		case !ended:
			return n.unsubscribe(cn, msg.Channel)
		case wanted:
			// Either a new subscription began while remove unsubscribed, or the slot has
			// moved to another shard. After a move, this connection fails, and read
			// subscribes at the new shard.
			return n.subscribe(cn, msg.Channel)
		}
	}
	return nil
}

// each calls f for all subscriptions to a channel.
func (n *subscriber) each(channel string, f func(*subscription)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.subscriptions[channel] {
		f(s)
	}
}

// answer makes Subscribe return err. If Subscribe has already returned and err is nil, the
// subscriber has subscribed to the channel again, for example after a lost connection. Then
// messages may have been missed, so answer sends a notification.
func (s *subscription) answer(err error) {
	if s.ready != nil {
		s.ready <- err
		s.ready = nil
	} else if err == nil {
		s.notify()
	}
}

func (s *subscription) notify() {
	select {
	case s.notified <- struct{}{}:
	default:
	}
}

// close closes all connections and waits until the subscriber's goroutines have ended.
func (n *subscriber) close() {
	n.cancel()
	n.mu.Lock()
	for _, cn := range n.conns {
		_ = cn.ps.Close() // makes read return
	}
	n.mu.Unlock()
	n.readers.Wait()
}
