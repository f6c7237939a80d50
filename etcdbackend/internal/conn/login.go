package conn

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"example.com/distlock/internal/lib/core/task"
)

// This file decides when a Conn logs in.
//
// A login costs the server a bcrypt hash, which it finishes even if the client has given up. A few hundred at once
// keep it from serving renewals. So a Conn logs in only when the server does not accept its token. All callers wait for
// the same login, which goes on without them.

// loginBackoff has the pauses after logins that have failed, or whose token has never worked.
var loginBackoff = task.Backoff{First: 100 * time.Millisecond, Max: 4 * time.Second, Factor: 2}

// maxLoginTime ends a login that gets no answer although its route works.
const maxLoginTime = 30 * time.Second

// logins is the state of a Conn's logins.
type logins struct {
	mu      sync.Mutex
	running *login // or nil
	last    login  // that has ended
}

type login struct {
	pause time.Duration // after the previous login, without jitter
	done  chan struct{}

	// These are valid once done is closed.
	ended time.Time
	err   error
	free  bool // it has failed before a server could compute the hash
}

// nextPause returns the pause between l and a login that is needed now. worked says whether the token of l has worked.
func (l login) nextPause(worked bool) time.Duration {
	switch {
	case l.err == nil && worked, time.Since(l.ended) > 2*loginBackoff.Max:
		return 0
	case l.free:
		return max(l.pause, loginBackoff.First)
	}
	return loginBackoff.Next(l.pause)
}

// logIn waits for a new token, unless one has arrived since the refused request was sent.
func (c *Conn) logIn(ctx context.Context, sent time.Time) error {
	c.logins.mu.Lock()
	last := c.logins.last
	if last.err == nil && last.ended.After(sent) {
		c.logins.mu.Unlock()
		return nil
	}
	if c.logins.running == nil {
		c.logins.running = &login{pause: last.nextPause(c.transport.tokenWorked.Load()), done: make(chan struct{})}
		go c.runLogin(c.logins.running, last.ended)
	}
	l := c.logins.running
	c.logins.mu.Unlock()

	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		if l.pause > 0 && errors.Is(last.err, rpctypes.ErrAuthFailed) {
			return last.err // the pause must not make a wrong password look like an outage
		}
		return ctx.Err()
	}
}

func (c *Conn) runLogin(l *login, previous time.Time) {
	defer close(l.done)
	task.Sleep(c.open, task.Jitter(l.pause)-time.Since(previous))
	r := c.transport.route.Load()
	err := c.sendLogin(r)
	if Unanswered(err) {
		c.search(r, true)
	}
	c.logins.mu.Lock()
	defer c.logins.mu.Unlock()
	l.ended, l.err, l.free = time.Now(), err, declined(err) || c.unreachable()
	c.logins.running, c.logins.last = nil, *l
	c.transport.tokenWorked.Store(false)
}

// sendLogin sends one login on r, and stores the new token. A timeout cannot tell whether a login is slow or lost, but
// the reads of a search can. If the search replaces r, the login fails.
func (c *Conn) sendLogin(r *route) error {
	ctx, cancel := context.WithTimeout(c.open, maxLoginTime)
	defer cancel()
	r.loggingIn.Store(true)
	defer r.loggingIn.Store(false)
	go func() {
		for began := time.Now(); task.Sleep(ctx, max(c.timeout(), time.Since(began)/2)); {
			c.search(r, true)
		}
	}()
	reply, err := c.account.authenticate(ctx, c.transport, r)
	if err = rpctypes.Error(err); err != nil && !errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return err
	}
	c.account.token.UpdateAuthToken(reply.GetToken())
	return nil
}

// probe reports whether r works. It logs in if the token is what keeps r from answering.
//
// A simple token has the Raft index of its login, and a member waits until it has applied that. A restore begins a new
// log, so the wait can be long. A server that has paused or is overloaded is silent too. But it does not answer
// many later reads, which differ only in that they have no token.
func (c *Conn) probe(ctx context.Context, r *route) bool {
	if c.account == nil {
		return c.works(ctx, r)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func(sent time.Time) {
		defer cancel() // the next probe has the new token
		anonymous := context.WithValue(ctx, withoutToken{}, true)
		overtaken := func() bool { // an overloaded cluster gets only the first read
			return c.reachesLeader(anonymous, r) && c.keepsWorking(anonymous, r, probePause/2)
		}
		if task.Sleep(ctx, c.MinTimeout) && poll(ctx, overtaken) && errors.Is(c.logIn(ctx, sent), rpctypes.ErrAuthFailed) {
			c.account.token.UpdateAuthToken("") // so that requests fail with that error, and no longer hang
		}
	}(time.Now())
	return c.works(ctx, r)
}

// firstLoginTimeout limits TryLogin and FirstLogin.
const firstLoginTimeout = 4 * time.Second

// TryLogin makes one attempt at the first login of a Conn from Open. It fails only if a server refuses that.
func (c *Conn) TryLogin(ctx context.Context) error {
	if c.account == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, firstLoginTimeout)
	defer cancel()
	if err := c.logIn(ctx, time.Time{}); err != nil && ctx.Err() == nil && !Unanswered(err) {
		return c.Wrap(err)
	}
	return nil
}

// FirstLogin gets a token for a Conn from Open, if that has a password and has not logged in yet. Without a token, a
// server would take the client for the user that its certificate names.
func (c *Conn) FirstLogin(ctx context.Context) error {
	if c.account == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, firstLoginTimeout)
	defer cancel()
	var reason error
	for {
		switch err := c.logIn(ctx, time.Time{}); {
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("no answer to the login: %w", withReason(ctx.Err(), reason))
		case Unanswered(err):
			reason = err
		default:
			return err
		}
	}
}
