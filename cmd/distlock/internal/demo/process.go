package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ncruces/go-sqlite3"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"example.com/distlock"
	_ "example.com/distlock/etcdbackend" // registers its URLs
	"example.com/distlock/fence"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
	_ "example.com/distlock/zkbackend" // registers its URLs
)

// ActorCommand is a hidden subcommand. A program that calls Run must call ActorMain when it is
// started with this subcommand.
const ActorCommand = "demo-actor"

// A setup configures an actor's process. It is the first request.
type setup struct {
	role
	Name      string // of the actor
	Lock      string
	WarmUp    string // a lock to take at the start, so that connections exist before the timeline begins
	Backend   backend
	Databases bool   // see servers
	Prefix    string // of keys in Redis
	Database  string
}

// A request tells the process to do one thing. The process sends one reply.
type request struct {
	Op        op
	Setup     *setup
	Lease     time.Duration  // opLock, opTry: a fixed lease
	Wait      time.Duration  // opLock
	Reentrant bool           // opLock
	Command   []any          // opRedis
	N         int            // opWrite: the balance; opPay: the invoice; opCount: the increments
	Token     distlock.Token // opForce
}

type op int

const (
	opSetup op = iota
	opLock
	opTry
	opCheck
	opRenew
	opUnlock
	opForce
	opRedis
	opRead
	opWrite
	opPay
	opSell
	opCount
	opTurn
)

type reply struct {
	Begin, End time.Time
	Token      distlock.Token // of the lock that the process has acquired last
	ValidUntil time.Time
	N          int
	Text       string
	Err        string
	Is         []string // the texts of the sentinels that the error matches
}

// sentinels are the errors that scenes test for.
var sentinels = []error{distlock.ErrHeld, distlock.ErrLost, distlock.ErrDeadlock, fence.ErrStale, sqlite3.CONSTRAINT_UNIQUE}

// A message is a reply, or something that has happened in the process.
type message struct {
	Reply      *reply
	Line       event // for the timeline, if it has a text
	Vote       *vote
	Event      distlock.EventKind // of the scene's lock
	At         time.Time          // of Event, or of the request for Vote
	Token      distlock.Token     // of Event
	ValidUntil time.Time          // after a renewal
}

// A process is the program that an actor runs. It uses distlock as any program would.
type process struct {
	setup
	db     *database
	client *distlock.Client              // nil without a backend
	redis  *redis.Conn                   // for opRedis
	locks  []*distlock.Lock              // more than one after a re-entry
	latest atomic.Pointer[distlock.Lock] // for observe; its methods accept nil

	mu  sync.Mutex
	out *json.Encoder
}

// ActorMain is the main function of an actor's process. It serves requests until in is closed,
// which happens when its parent dies. It closes nothing: usually the process is killed.
func ActorMain(ctx context.Context, in io.Reader, out io.Writer) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	requests := make(chan request)
	go func() {
		defer cancel()
		for dec := json.NewDecoder(in); ; {
			var req request
			if dec.Decode(&req) != nil {
				return
			}
			requests <- req
		}
	}()
	p := &process{out: json.NewEncoder(out)}
	for {
		select {
		case req := <-requests:
			p.send(message{Reply: p.serve(ctx, req)})
		case <-ctx.Done():
			return
		}
	}
}

func (p *process) send(m message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = p.out.Encode(m) // fails if the parent has died
}

func (p *process) say(format string, args ...any) {
	p.send(message{Line: event{Who: p.Name, Text: fmt.Sprintf(format, args...)}})
}

func (p *process) serve(ctx context.Context, req request) *reply {
	r := &reply{Begin: time.Now()}
	var err error
	switch req.Op {
	case opSetup:
		p.setup = *req.Setup
		r.ValidUntil, err = p.start(ctx)
	case opLock, opTry:
		err = p.acquire(ctx, req)
	case opCheck:
		err = p.lock().Err()
	case opRenew:
		err = p.lock().Renew(ctx)
	case opUnlock:
		err = p.lock().Unlock()
		p.locks = p.locks[:len(p.locks)-1]
	case opForce:
		err = p.client.ForceUnlock(ctx, p.Lock, req.Token)
	case opRedis:
		r.Text, err = p.command(ctx, req.Command)
	case opRead:
		r.N, err = p.readBalance(ctx)
	case opWrite:
		err = p.writeBalance(ctx, req.N)
	case opPay:
		err = p.pay(ctx, req.N)
	case opSell:
		r.N, err = p.sell(ctx)
	case opCount:
		err = p.count(ctx, req.N)
	case opTurn:
		r.Token, err = p.takeTurn(ctx)
	}
	r.End = time.Now()
	if lock := p.lock(); lock != nil {
		r.Token, r.ValidUntil = lock.Token(), lock.ValidUntil()
	}
	if err != nil {
		r.Err = err.Error()
	}
	for _, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			r.Is = append(r.Is, sentinel.Error())
		}
	}
	return r
}

// lock returns the latest handle, or nil.
func (p *process) lock() *distlock.Lock {
	if len(p.locks) == 0 {
		return nil
	}
	return p.locks[len(p.locks)-1]
}

func (p *process) acquire(ctx context.Context, req request) error {
	var opts []distlock.LockOption
	if req.Lease > 0 {
		opts = append(opts, distlock.WithFixedLease(req.Lease))
	}
	if req.Reentrant {
		opts = append(opts, distlock.Reentrant())
	}
	if outer := p.lock(); outer != nil {
		ctx = outer.Context(ctx)
	}
	call := p.client.TryLock
	if req.Op == opLock {
		call, opts = p.client.Lock, append(opts, distlock.WithWait(req.Wait))
	}
	lock, err := call(ctx, p.Lock, opts...)
	if err == nil {
		p.locks = append(p.locks, lock)
		p.latest.Store(lock)
	}
	return err
}

// locked runs fn under the lock. Without a backend, it just runs fn.
func (p *process) locked(ctx context.Context, fn func(context.Context) error) error {
	if p.client == nil {
		return fn(ctx)
	}
	return distlock.Do(ctx, p.client, p.Lock, func(ctx context.Context, _ *distlock.Lock) error { return fn(ctx) })
}

// parallel runs fn in n goroutines.
func parallel(n int, fn func() error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = fn() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// start connects, and returns until when the lock of the warm-up was valid.
func (p *process) start(ctx context.Context) (validUntil time.Time, err error) {
	if p.db, err = openDatabase(p.Database); err != nil {
		return validUntil, err
	}
	if err := p.db.PingContext(ctx); err != nil || p.Backend == "" {
		return validUntil, err
	}
	if p.client, err = p.connect(ctx); err != nil {
		return validUntil, err
	}
	if p.Quarantine > 0 { // the scene shows the wait for the first lock
		_, err := p.client.Inspect(ctx, p.WarmUp)
		return validUntil, err
	}
	lock, err := p.client.Lock(ctx, p.WarmUp, distlock.WithWait(patience))
	if err != nil {
		return validUntil, err
	}
	return lock.ValidUntil(), lock.Unlock()
}

func (p *process) connect(ctx context.Context) (*distlock.Client, error) {
	logging.Disable()
	opts := []distlock.Option{
		distlock.WithMetadata(p.Name),
		distlock.WithTTL(p.TTL),
		distlock.WithObserver(p.observe),
		distlock.WithLogger(slog.New(slog.DiscardHandler)),
	}
	if p.Margin > 0 {
		opts = append(opts, distlock.WithSafetyMargin(p.Margin))
	}
	switch p.Backend {
	case onRedis:
		server := dialRedis(p.Addrs[:1], false)[0]
		p.redis = server.Conn()
		o := &redisbackend.Options{Prefix: p.Prefix, ReplicaAck: p.ReplicaAck, Quarantine: p.Quarantine, NoQuarantine: p.Quarantine == 0}
		return redisbackend.New(server, o, opts...)
	case onRedlock:
		o := &redlockbackend.Options{Prefix: p.Prefix, NodeTimeout: p.NodeTimeout, Quarantine: p.Quarantine, NoQuarantine: p.Quarantine == 0}
		return redlockbackend.New(p.redlockNodes(ctx), o, opts...)
	}
	// The scenes reach into the Redis clients, but not into those of ZooKeeper and etcd.
	return distlock.Open(ctx, fmt.Sprintf("%s://%s?prefix=%s", p.Backend, strings.Join(p.Addrs, ","), consensusRoot), opts...)
}

// observe reports the events that scenes show or wait for.
func (p *process) observe(_ context.Context, e distlock.Event) {
	m := message{Line: event{Who: p.Name}, Event: e.Kind, At: e.At, Token: e.Token}
	lost, _ := errors.AsType[*distlock.LostError](e.Err)
	switch {
	case e.Name != p.Lock:
		return
	case e.Kind == distlock.EventLost && lost.Reason == distlock.ReasonExpired:
		m.Line.Text = "gets the loss signal: by its own clock, the lease is over"
	case e.Kind == distlock.EventLost:
		m.Line.Text = "gets the loss signal: the server says that the lock is no longer " + p.Name + "'s"
	case e.Kind == distlock.EventRenewed && e.Err == nil:
		m.ValidUntil = p.latest.Load().ValidUntil()
		if p.ShowRenewals {
			m.Line.Kind, m.Line.Text = kindRequest, "renews the lease (watchdog)"
		}
	case e.Kind != distlock.EventWaiting || e.Err != nil:
		return
	}
	p.send(m)
}
