package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// A stage is to a scene what testing.T is to a test. If something goes wrong, its methods and
// those of its actors end the scene. Other goroutines may call only say, tell, tick, update and
// readServer.
type stage struct {
	ctx     context.Context
	pool    *pool
	backend backend
	name    string // of the lock; random, so that scenes can share servers

	servers     *servers // nil until the scene starts or borrows some
	db          *database
	attack      bool     // the scene uses the fence, so it shows tokens
	firstHolder *actor   // of an attack
	holders     holders  // what the ending of an attack has found
	warmUps     []string // the names of the other locks that actors have taken
	cleanups    []func() error
	background  sync.WaitGroup // goroutines that end with ctx

	page     func(report)   // nil in a terminal; called with mu held
	controls <-chan control // from the page
	sabotage func(*setup)   // lets tests break the locks of actors

	mu    sync.Mutex
	out   printer
	start time.Time // of the first event
	over  bool

	// What frames show. mu guards these fields and the view of each actor.
	hint         string
	cast         []*actor
	serverViews  []serverView
	primary      int // the index of the Redis server that grants locks
	ballot       ballot
	databaseView *databaseView // nil in a scene without a fence
}

// sceneTimeout ends a scene that hangs.
const sceneTimeout = 3 * time.Minute

func newStage(ctx context.Context, pool *pool, out printer, b backend) *stage {
	return &stage{ctx: ctx, pool: pool, out: out, backend: b, name: "demo-" + strings.ToLower(rand.Text()[:6])}
}

// A failure is the value of the panic that ends a scene.
type failure struct{ err error }

// play plays a scene, and removes everything that it has started.
func (s *stage) play(sc scene) (conclusion string, err error) {
	timeout := sceneTimeout
	if sc.interactive {
		timeout += playTime
	}
	var cancel context.CancelFunc
	s.ctx, cancel = context.WithTimeoutCause(s.ctx, timeout, fmt.Errorf("the scene has not ended after %v", timeout))
	defer func() {
		s.update(func() { s.over = true })
		cancel()
		s.background.Wait()
		for _, cleanup := range slices.Backward(s.cleanups) {
			err = errors.Join(err, cleanup())
		}
		switch r := recover().(type) {
		case nil:
		case failure:
			err = r.err // errors of cleanups are likely to follow from it
		default:
			panic(r)
		}
	}()

	dir, err := os.MkdirTemp("", "distlock-demo-")
	s.must(err)
	s.cleanup(func() error { return os.RemoveAll(dir) })
	s.db, err = openDatabase(filepath.Join(dir, "db"))
	s.must(err)
	s.cleanup(s.db.Close)
	s.must(s.db.create(s.ctx))

	if sc.holders != "" {
		s.openAccount()
	}
	if s.page != nil {
		s.repeat(s.ctx, s.tick)
	}
	conclusion = sc.play(s)
	s.expect(s.holders == sc.holders, "the attack ended with %q holders, not %q", s.holders, sc.holders)
	return conclusion, nil
}

// cleanup calls f at the end of the scene, before the functions of earlier calls.
func (s *stage) cleanup(f func() error) { s.cleanups = append(s.cleanups, f) }

// must ends the scene if err is not nil.
func (s *stage) must(err error) {
	if err != nil {
		panic(failure{err})
	}
}

// expect ends the scene unless ok is true. The text says what has happened instead.
func (s *stage) expect(ok bool, format string, args ...any) {
	if !ok {
		s.must(fmt.Errorf(format, args...))
	}
}

// note explains the scene. Call it before the first event.
func (s *stage) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := fmt.Sprintf(format, args...)
	s.out.note(text)
	if s.page != nil {
		s.page(report{Note: text})
	}
}

// say adds an event to the timeline.
func (s *stage) say(who, format string, args ...any) { s.tell("", who, format, args...) }

// tell is say for an event that the page also draws.
func (s *stage) tell(k kind, who, format string, args ...any) {
	if k != kindVote { // by now, the servers would show the later votes, too
		s.readServers()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	now, text := time.Now(), fmt.Sprintf(format, args...)
	if s.start.IsZero() {
		s.start = now
	}
	if !s.over {
		s.out.event(now.Sub(s.start), who, text)
		s.sendFrame(now, &event{k, who, text})
	}
}

// tick sends a frame between two events.
func (s *stage) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.start.IsZero() && s.ctx.Err() == nil {
		s.sendFrame(time.Now(), nil)
	}
}

// fault adds a fault that the scene causes to the timeline.
func (s *stage) fault(format string, args ...any) { s.tell(kindFault, "FAULT", format, args...) }

// sleep lets time pass where that is a part of the story.
func (s *stage) sleep(d time.Duration) { receive(s, time.After(d)) }

// until waits until done returns true.
func (s *stage) until(what string, done func() bool) {
	for start := time.Now(); !done(); s.sleep(10 * time.Millisecond) {
		s.expect(time.Since(start) < patience, "timed out after %s waiting until %s", short(patience), what)
	}
}

// patience limits the wait for something that takes some seconds at most. It is shorter than the
// default TTL, so that the expiry of such a lock does not end a wait.
const patience = 20 * time.Second

// receive waits for a value from c.
func receive[T any](s *stage, c <-chan T) T {
	select {
	case v := <-c:
		return v
	case <-s.ctx.Done():
		panic(failure{context.Cause(s.ctx)})
	}
}

// number reads a number from the database.
func (s *stage) number(name string) int {
	n, err := get(s.ctx, s.db, name)
	s.must(err)
	return n
}
