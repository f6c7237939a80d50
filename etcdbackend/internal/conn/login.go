package conn

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"example.com/distlock/internal/core/task"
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

// A login has what the pause before the next one depends on. The token goes to the account.
type login struct {
	pause time.Duration // before this login, without jitter
	free  bool          // it has failed before a server could compute the hash
}

// logIn waits for a new token, unless one has arrived since the refused request was sent.
func (c *Conn) logIn(ctx context.Context, sent time.Time) error {
	hasNewToken := func(last *task.Attempt[login]) bool { return last.Err() == nil && last.Ended.After(sent) }
	attempt := c.logins.JoinUnless(c.open, hasNewToken, c.runLogin)
	_, err := attempt.Wait(ctx)
	if !task.Interrupted(ctx, err) {
		return err
	}
	// The pause after a wrong password must not look like an outage.
	last := c.logins.Last()
	if isRecent(last, attempt.Began) && errors.Is(last.Err(), rpctypes.ErrAuthFailed) {
		return last.Err()
	}
	return err
}

// isRecent reports whether last still matters to a login that begins at this time. last may be nil.
func isRecent(last *task.Attempt[login], begin time.Time) bool {
	return last != nil && begin.Sub(last.Ended) <= 2*loginBackoff.Max
}

// nextLogin returns the time at which the login after last may begin.
func (c *Conn) nextLogin(last *task.Attempt[login]) time.Time {
	return last.Ended.Add(task.Jitter(c.pauseAfter(last)))
}

// pauseAfter returns the pause between last and a login that is needed now. last may be nil.
func (c *Conn) pauseAfter(last *task.Attempt[login]) time.Duration {
	if !isRecent(last, time.Now()) {
		return 0
	}
	previous, err := last.Result()
	switch {
	case err == nil && c.transport.tokenWorked.Load():
		return 0 // each change of a role outdates all JWTs, so pauses would fail calls while an operator adds roles
	case previous.free:
		return max(previous.pause, loginBackoff.First) // a longer pause would only prolong the outage
	}
	return loginBackoff.Next(previous.pause)
}

// runLogin is one attempt of c.logins.
func (c *Conn) runLogin() (login, error) {
	pause := c.pauseAfter(c.logins.Last())
	r := c.transport.route.Load()
	err := c.sendLogin(r)
	if Unanswered(err) {
		c.search(r, checkRoute)
	}
	c.transport.tokenWorked.Store(false)
	return login{pause: pause, free: declined(err) || c.unreachable()}, err
}

// sendLogin sends one login on r, and stores the new token.
func (c *Conn) sendLogin(r *route) error {
	ctx, cancel := context.WithTimeout(c.open, maxLoginTime)
	defer cancel()
	r.loggingIn.Store(true)
	defer r.loggingIn.Store(false)
	go c.keepChecking(ctx, r)
	reply, err := c.account.authenticate(ctx, c.transport, r)
	err = rpctypes.Error(err)
	if err != nil && !errors.Is(err, rpctypes.ErrAuthNotEnabled) {
		return err
	}
	c.account.token.UpdateAuthToken(reply.GetToken())
	return nil
}

// keepChecking starts searches with growing pauses, until ctx ends. A timeout cannot tell whether a login is slow or
// lost, but the reads of a search can. If a search replaces r, the login fails.
func (c *Conn) keepChecking(ctx context.Context, r *route) {
	began := time.Now()
	for task.Sleep(ctx, max(c.timeout(), time.Since(began)/2)) {
		c.search(r, checkRoute)
	}
}

// probe reports whether r works. It logs in if the token is what keeps r from answering.
func (c *Conn) probe(ctx context.Context, r *route) bool {
	if c.account == nil {
		return c.works(ctx, r)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	sent := time.Now()
	go func() {
		defer cancel() // the next probe has the new token
		c.replaceStuckToken(ctx, r, sent)
	}()
	return c.works(ctx, r)
}

// replaceStuckToken logs in if reads without a token keep overtaking a probe. It returns after that login, or when ctx
// ends, as it does once the probe has its answer.
//
// A simple token has the Raft index of its login, and a member waits until it has applied that. A restore begins a new
// log, so the wait can be long. A server that has paused or is overloaded is silent too. But it does not answer
// many later reads, which differ only in that they have no token.
func (c *Conn) replaceStuckToken(ctx context.Context, r *route, probeSent time.Time) {
	if !task.Sleep(ctx, c.MinTimeout) {
		return
	}
	anonymous := withoutToken(ctx)
	overtaken := func() bool { // an overloaded cluster gets only the first read
		return c.reachesLeader(anonymous, r) && c.keepsWorking(anonymous, r, probePause/2)
	}
	if !poll(ctx, overtaken) {
		return
	}
	err := c.logIn(ctx, probeSent)
	if errors.Is(err, rpctypes.ErrAuthFailed) {
		c.account.token.UpdateAuthToken("") // so that requests fail with that error, and no longer hang
	}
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
	err := c.logIn(ctx, time.Time{})
	isRefusal := err != nil && ctx.Err() == nil && !Unanswered(err)
	if isRefusal {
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
		err := c.logIn(ctx, time.Time{})
		switch {
		case err != nil && ctx.Err() != nil:
			return fmt.Errorf("no answer to the login: %w", withReason(ctx.Err(), reason))
		case Unanswered(err):
			reason = err
		default:
			return err
		}
	}
}
