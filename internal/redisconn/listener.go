package redisconn

import (
	"context"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// A listener is one connection of a Subscriber, whose mutex guards its maps.
//
// Any method of a PubSub may dial, and so take seconds. So callers only record the channels that they want. One goroutine
// tells the server of the changes, in their order, and another reads.
type listener struct {
	destination
	ctx context.Context
	end context.CancelCauseFunc // the first cause counts

	channels map[string]channelState // those that have subscriptions
	changed  map[string]struct{}     // the server is yet to learn that these have joined or left channels
	wake     chan struct{}           // signals that changed is not empty
}

type channelState int

const (
	unwanted channelState = iota // it is not in the map
	requested
	confirmed
)

// steadyAge is how long a connection must last to count as one that has worked. A server may close each new one at once.
const steadyAge = time.Second

func newListener(ctx context.Context, to destination) *listener {
	l := &listener{
		destination: to,
		channels:    make(map[string]channelState),
		changed:     make(map[string]struct{}),
		wake:        make(chan struct{}, 1),
	}
	l.ctx, l.end = context.WithCancelCause(ctx)
	return l
}

func (l *listener) add(channel string) {
	if l.channels[channel] == unwanted {
		l.request(channel)
	}
}

func (l *listener) request(channel string) {
	l.channels[channel] = requested
	l.change(channel)
}

func (l *listener) remove(channel string) {
	if l.channels[channel] != unwanted {
		delete(l.channels, channel)
		l.change(channel)
	}
}

func (l *listener) change(channel string) {
	l.changed[channel] = struct{}{}
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *listener) takeChanges() (gained, lost []string) {
	for channel := range l.changed {
		if l.channels[channel] == unwanted {
			lost = append(lost, channel)
		} else {
			gained = append(gained, channel)
		}
	}
	clear(l.changed)
	return gained, lost
}

// serve opens the connection of l, and handles its messages until it fails or l ends.
func (s *Subscriber[H]) serve(l *listener) {
	if s.config.Ready != nil {
		if err := s.config.Ready(l.ctx); err != nil {
			l.end(err)
			return
		}
	}
	ps := l.client.Subscribe(l.ctx)
	if err := s.sendChanges(l, ps); err != nil { // this dials; if the reader did so too, a failure would cost two dials
		l.end(err)
		_ = ps.Close()
		return
	}
	var reader sync.WaitGroup
	reader.Go(func() { l.end(s.read(l, ps)) })
	l.end(s.write(l, ps))
	_ = ps.Close() // makes read return
	reader.Wait()
}

// write tells the server of each change, until that fails or l ends.
func (s *Subscriber[H]) write(l *listener, ps *redis.PubSub) error {
	for {
		select {
		case <-l.wake:
			if err := s.sendChanges(l, ps); err != nil {
				return err
			}
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
	}
}

// sendChanges subscribes to the channels that l has gained, and unsubscribes from those that it has lost.
func (s *Subscriber[H]) sendChanges(l *listener, ps *redis.PubSub) error {
	s.mu.Lock()
	gained, lost := l.takeChanges()
	s.mu.Unlock()

	subscribe, unsubscribe := ps.Subscribe, ps.Unsubscribe
	perCommand := math.MaxInt
	if s.config.Shards != nil && s.config.Shards.ShardedChannels() {
		subscribe, unsubscribe = ps.SSubscribe, ps.SUnsubscribe
		perCommand = 1 // a command may name only one slot
	}
	for channels := range slices.Chunk(gained, perCommand) {
		if err := subscribe(l.ctx, channels...); err != nil {
			return err
		}
	}
	for channels := range slices.Chunk(lost, perCommand) {
		if err := unsubscribe(l.ctx, channels...); err != nil {
			return err
		}
	}
	return nil
}

// read handles the messages of ps until it fails.
func (s *Subscriber[H]) read(l *listener, ps *redis.PubSub) error {
	connected := time.Now()
	for {
		msg, err := Receive(l.ctx, ps, s.maxIdle)
		switch {
		case err == nil:
			s.handle(l, msg)
		case Disconnected(err) && s.config.Shards == nil && time.Since(connected) > steadyAge:
			// go-redis has already tried to reconnect and to subscribe again, so another connection would be wasted. In
			// a Cluster it cannot succeed: it names the channels of several slots in one command.
			connected = time.Now()
			s.awaitConfirmations(l)
		default:
			return err
		}
	}
}

func (s *Subscriber[H]) awaitConfirmations(l *listener) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for channel := range l.channels {
		l.channels[channel] = requested
	}
}

// handle takes a result of Receive.
func (s *Subscriber[H]) handle(l *listener, msg any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch msg := msg.(type) {
	case *redis.Message:
		for sub := range s.subscriptions[msg.Channel] {
			sub.handler.OnMessage(msg.Channel, msg.Payload)
		}
	case *redis.Subscription:
		s.handleConfirmation(l, msg)
	case *redis.Pong:
		s.retireIfUnused(l) // KeepOpen may have changed its mind
	}
}

func (s *Subscriber[H]) handleConfirmation(l *listener, msg *redis.Subscription) {
	switch {
	case l.channels[msg.Channel] == unwanted: // its UNSUBSCRIBE follows, or this is the reply to that
	case strings.HasSuffix(msg.Kind, "unsubscribe"):
		// Either a new subscription has begun since the UNSUBSCRIBE, or the slot has moved to another shard. After a
		// move, the request makes this connection fail, and the next one leads to the new shard.
		l.request(msg.Channel)
	default:
		l.channels[msg.Channel] = confirmed
		for sub := range s.subscriptions[msg.Channel] {
			sub.confirm(msg.Channel)
		}
	}
}
