package zkbackend

import (
	"context"
	"strings"
	"sync"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/zkbackend/internal/conn"
	"example.com/distlock/zkbackend/internal/tools"
)

var (
	_ admin.Auditor      = (*backend)(nil)
	_ admin.Raw[Options] = (*backend)(nil)
	_ admin.Counter      = (*backend)(nil)
	_ admin.Finder       = (*backend)(nil)
	_ admin.Wiper        = (*backend)(nil)
	_ admin.Expirer      = (*scoped)(nil)
)

// Audit implements admin.Auditor.
func (b *backend) Audit(ctx context.Context, ttl time.Duration) []admin.Finding {
	return tools.Auditor{
		Ensemble: b.ensemble, TTL: ttl, NodeOf: b.tree.heartbeat,
		NewSession: func(e *conn.Ensemble) *conn.Session { return b.newSession(e, ttl).Session },
	}.Audit(ctx)
}

// Count implements admin.Counter.
func (b *backend) Count(ctx context.Context) (n admin.Count, err error) {
	err = b.inspect(ctx, func(c *conn.Conn) error {
		n, err = tools.Count(c, b.tree.root, b.tree.done(), b.tree.locks())
		return err
	})
	return n, err
}

// Find implements admin.Finder.
func (b *backend) Find(ctx context.Context, name string) (found admin.Found, err error) {
	var marks []markNode
	err = b.inspect(ctx, func(c *conn.Conn) (err error) {
		found.Used = true // otherwise inspect does not get here
		marks, err = b.liveMarks(c, b.tree.marks(name), name)
		return err
	})
	if err != nil || len(marks) == 0 || marks[0].name != name { // longer names come later
		return found, err
	}
	read, err := readEach(ctx, b, marks[:1], readMark)
	if len(read) > 0 {
		found.Mark = &read[0]
	}
	return found, err
}

// Raw implements admin.Raw. Only sessions have connections, so it returns the options, with their defaults.
func (b *backend) Raw() (Options, string) {
	o := Options{Root: b.tree.root, ACL: b.tree.acl, TLS: b.ensemble.TLS(), Dial: b.ensemble.Dial}
	for _, a := range b.ensemble.Auth {
		o.Auth = append(o.Auth, Auth(a))
	}
	return o, o.Root + "/"
}

// Wipe implements admin.Wiper. Only a scope may be wiped.
func (*backend) Wipe(context.Context) error { return admin.ErrNoScope }

// scoped is the driver of a scope. It remembers its sessions, since ending one takes its password.
type scoped struct {
	*backend
	sessions sync.Map // the keys are the open *sessions
}

func newScoped(b *backend, scope string) *scoped {
	b.tree.openAbove = strings.TrimSuffix(b.tree.openAbove, "/"+scope) // the user's Root stays private
	b.tree.parentNote = []byte(tools.MadeForScope)
	return &scoped{backend: b}
}

// Wipe implements admin.Wiper.
func (b *scoped) Wipe(ctx context.Context) error {
	return tools.Wipe(ctx, b.newSession(b.ensemble, locklessTTL).Session, b.tree.root)
}

// OpenSession implements driver.SessionDriver.
func (b *scoped) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	opened, expiry, err := b.backend.OpenSession(ctx, ttl)
	if s, ok := opened.(*session); ok {
		b.sessions.Store(s, nil)
		context.AfterFunc(s.Context(), func() { b.sessions.Delete(s) })
	}
	return opened, expiry, err
}

// Expire implements admin.Expirer. It resumes the session on a second connection, and ends it there.
func (b *scoped) Expire(ctx context.Context, name string) (ended bool, err error) {
	for key := range b.sessions.Range {
		s := key.(*session)
		for s.holds(name) { // the session may take its connection back before the request arrives
			err := b.ensemble.Expire(ctx, s.Session)
			if err == nil {
				return true, nil
			}
			if !task.Sleep(ctx, 25*time.Millisecond) {
				return false, err
			}
			ended = true // if the loop ends, only the reply was lost
		}
	}
	return ended, nil
}

// holds reports whether the session is open and has the lock called name.
func (s *session) holds(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.nodes {
		if l.granted && l.request.Name == name {
			return s.Context().Err() == nil
		}
	}
	return false
}
