package redisconn

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/task"
)

// A Subscriber keeps subscriptions alive. It has one connection or, in a Cluster, one for each shard with
// subscriptions; see listener. If a connection fails, it opens a new one and subscribes to the channels again.
type Subscriber[H Handler] struct {
	config  SubscriberConfig
	maxIdle time.Duration

	ctx       context.Context // canceled by Close
	cancel    context.CancelFunc
	listening task.Tracker

	mu            sync.Mutex
	subscriptions map[string]map[*Subscription[H]]struct{} // by channel
	listeners     map[string]*listener                     // by address of the shard; "" without a Cluster
	stranded      map[string]struct{}                      // the channels of failed listeners; nil unless a retry is planned
	failures      int                                      // of connections in a row
}

// SubscriberConfig configures a Subscriber. Only Client is required.
type SubscriberConfig struct {
	Client redis.UniversalClient
	Shards Shards // if Client is a ClusterClient

	// Ready is called before each new connection. It may hold that up, or refuse it.
	Ready func(context.Context) error
	// KeepOpen reports whether a connection stays open without subscriptions, for the next one.
	KeepOpen func() bool
}

// Shards tells a Subscriber where the channels of a Cluster are.
type Shards interface {
	// Primary returns the node that publishes on a channel, or nil if that is unknown.
	Primary(ctx context.Context, channel string) *redis.Client
	// ShardedChannels reports whether channels belong to slots.
	ShardedChannels() bool
	// Reload looks for new primaries in the background.
	Reload() <-chan struct{}
}

// A Handler gets what happens on the channels of a Subscription. The Subscriber's mutex is held, so its methods must
// neither block nor call the Subscriber.
type Handler interface {
	OnMessage(channel, text string)
	// OnGap says that the server has confirmed a channel once more, as after a lost connection. Messages may have been
	// missed.
	OnGap(channel string)
}

// A Subscription is one caller's interest in some channels.
type Subscription[H Handler] struct {
	subscriber *Subscriber[H]
	handler    H
	channels   []string

	result      chan error          // for Wait
	unconfirmed map[string]struct{} // the channels that Wait waits for; nil once it has a result
}

// maxIdle is the time without a message after which a listener pings the server. If no reply comes within the same time,
// its connection is replaced.
const maxIdle = 5 * time.Second

// reconnectBackoff has the mean pauses before a new connection, while connections fail in a row.
var reconnectBackoff = task.Backoff{First: 25 * time.Millisecond, Max: time.Second, Factor: 2}

var (
	errUnsubscribed = errors.New("the subscription has ended")
	errOldPrimary   = errors.New("the primary has been replaced")
)

// NewSubscriber returns a Subscriber without a connection.
func NewSubscriber[H Handler](config SubscriberConfig) *Subscriber[H] {
	s := &Subscriber[H]{
		config:        config,
		maxIdle:       maxIdle,
		subscriptions: make(map[string]map[*Subscription[H]]struct{}),
		listeners:     make(map[string]*listener),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Subscribe passes the messages of channels to h until Stop is called, even if Wait fails. It does not wait for the server.
// In a Cluster, the channels must be in one slot.
func (s *Subscriber[H]) Subscribe(ctx context.Context, h H, channels ...string) *Subscription[H] {
	sub := &Subscription[H]{
		subscriber: s, handler: h, channels: channels,
		result: make(chan error, 1), unconfirmed: make(map[string]struct{}),
	}
	to := s.route(ctx, channels[0])

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		sub.answer(redis.ErrClosed)
		return sub
	}
	l := s.listenerAt(to)
	for _, channel := range channels {
		if s.subscriptions[channel] == nil {
			s.subscriptions[channel] = make(map[*Subscription[H]]struct{})
		}
		s.subscriptions[channel][sub] = struct{}{}
		l.add(channel)
		if l.channels[channel] != confirmed {
			sub.unconfirmed[channel] = struct{}{}
		}
	}
	if len(sub.unconfirmed) == 0 {
		sub.answer(nil)
	}
	return sub
}

// Wait returns nil when the server has confirmed all channels, or the error of the first connection that fails before.
// Call it at most once.
func (sub *Subscription[H]) Wait(ctx context.Context) error {
	select {
	case err := <-sub.result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	case <-sub.subscriber.ctx.Done():
		return redis.ErrClosed
	}
}

// Stop ends the subscription. It does not wait for the server, and may be called again.
func (sub *Subscription[H]) Stop() {
	s := sub.subscriber
	s.mu.Lock()
	defer s.mu.Unlock()
	sub.answer(errUnsubscribed)
	for _, channel := range sub.channels {
		delete(s.subscriptions[channel], sub)
		if len(s.subscriptions[channel]) > 0 {
			continue
		}
		delete(s.subscriptions, channel)
		for _, l := range s.listeners {
			l.remove(channel)
			s.retireIfUnused(l)
		}
	}
}

// answer gives Wait its result, unless it has one.
func (sub *Subscription[H]) answer(err error) {
	if sub.unconfirmed != nil {
		sub.unconfirmed = nil
		sub.result <- err
	}
}

// confirm takes the server's confirmation of a channel.
func (sub *Subscription[H]) confirm(channel string) {
	if sub.unconfirmed == nil {
		sub.handler.OnGap(channel)
		return
	}
	delete(sub.unconfirmed, channel)
	if len(sub.unconfirmed) == 0 {
		sub.answer(nil)
	}
}

// Handlers calls f with the handler of each subscription to a channel. The Subscriber's mutex is held.
func (s *Subscriber[H]) Handlers(channel string, f func(H)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for sub := range s.subscriptions[channel] {
		f(sub.handler)
	}
}

// LeaveOldPrimaries makes the subscriptions move to a new primary. go-redis leaves them at the old
// one, which may stay silent for many seconds before it closes the connection.
func (s *Subscriber[H]) LeaveOldPrimaries() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for addr, l := range s.listeners {
		for channel := range l.channels {
			if addr == "" || addr != s.route(s.ctx, channel).addr { // only a Cluster tells where a connection leads
				l.end(errOldPrimary)
			}
		}
	}
}

// Close closes all connections, and waits for their goroutines.
func (s *Subscriber[H]) Close() {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.listening.Wait()
}

// A destination is the server that publishes on a channel.
type destination struct {
	addr   string // "" without a Cluster
	client redis.UniversalClient
}

func (s *Subscriber[H]) route(ctx context.Context, channel string) destination {
	if s.config.Shards != nil {
		// If this lookup fails, the connection repeats it, and reports the error.
		if node := s.config.Shards.Primary(ctx, channel); node != nil {
			return destination{node.Options().Addr, node}
		}
	}
	return destination{client: s.config.Client}
}

// listenerAt returns the listener for a destination, and starts one if there is none. The mutex is held.
func (s *Subscriber[H]) listenerAt(to destination) *listener {
	if s.listeners[to.addr] == nil {
		l := newListener(s.ctx, to)
		s.listeners[to.addr] = l
		s.listening.Go(func() { s.run(l) })
	}
	return s.listeners[to.addr]
}

// retireIfUnused ends l if it is no longer needed. The mutex is held.
func (s *Subscriber[H]) retireIfUnused(l *listener) {
	keepOpen := s.config.KeepOpen != nil && s.config.KeepOpen()
	if len(l.channels) > 0 || keepOpen {
		return
	}
	l.end(errUnsubscribed)
	s.forget(l)
}

func (s *Subscriber[H]) forget(l *listener) {
	if s.listeners[l.addr] == l {
		delete(s.listeners, l.addr)
	}
}

// run serves l until it ends or fails.
func (s *Subscriber[H]) run(l *listener) {
	began := time.Now()
	s.serve(l)
	if retired := errors.Is(context.Cause(l.ctx), errUnsubscribed); retired || s.ctx.Err() != nil {
		return
	}
	s.fail(l, time.Since(began))
	if s.config.Shards != nil {
		s.config.Shards.Reload() // the shard may have a new address
	}
}

// fail forgets l, gives its error to the subscriptions that wait for it, and plans a new connection for its channels.
func (s *Subscriber[H]) fail(l *listener, age time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.forget(l)
	if age > steadyAge {
		s.failures = 0
	}
	// The channels of all failed listeners wait for the same retry. If each had its own, a server that refuses
	// connections at once would get one for each subscription, again and again.
	if s.stranded == nil {
		s.stranded = make(map[string]struct{})
		pause := task.About(reconnectBackoff.Pause(s.failures))
		s.listening.Go(func() { s.retryAfter(pause) })
	}
	s.failures++

	err := context.Cause(l.ctx)
	for channel := range l.channels {
		s.stranded[channel] = struct{}{}
		if errors.Is(err, errOldPrimary) { // the new primary will answer
			continue
		}
		for sub := range s.subscriptions[channel] {
			sub.answer(err)
		}
	}
}

// retryAfter pauses, and then gives the stranded channels to listeners.
func (s *Subscriber[H]) retryAfter(pause time.Duration) {
	if !task.Sleep(s.ctx, pause) {
		return
	}
	routes := make(map[string]destination)
	for channel := range s.takeStranded() {
		routes[channel] = s.route(s.ctx, channel)
	}
	s.mu.Lock() // for all of them, so that they share a connection even if that fails at once
	defer s.mu.Unlock()
	for channel, to := range routes {
		if s.subscriptions[channel] != nil && s.ctx.Err() == nil {
			s.listenerAt(to).add(channel)
		}
	}
}

func (s *Subscriber[H]) takeStranded() map[string]struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	stranded := s.stranded
	s.stranded = nil
	return stranded
}
