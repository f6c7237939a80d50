package memserver

import (
	"context"
	"time"

	"example.com/distlock/driver"
)

// sessions is the driver for locks that belong to sessions.
type sessions struct{ *memDriver }

var _ driver.SessionDriver = sessions{}

// session carries the locks of one Client that have the same TTL. The Store's mutex guards
// the fields that change.
type session struct {
	d   *memDriver
	ttl time.Duration

	// State at the Store:
	locks   map[*lock]struct{}
	expires time.Time
	timer   *time.Timer
	over    bool // expired or ended

	// State of the driver:
	returned bool // by OpenSession; if its reply was lost, nobody can end the session
	ended    bool // End was called, so the session must not be renewed any more
}

// OpenSession implements driver.SessionDriver.
func (d sessions) OpenSession(ctx context.Context, ttl time.Duration) (driver.Session, driver.Expiry, error) {
	sent := time.Now()
	ss, err := query(ctx, d.memDriver, call{op: OpenSession}, func() (*session, error) { return d.s.openSession(d.memDriver, ttl), nil })
	if err != nil {
		return nil, driver.Expiry{}, err
	}
	d.s.locked(func() { ss.returned = true })
	return ss, ss.expiry(sent), nil
}

func (ss *session) expiry(sent time.Time) driver.Expiry {
	e := driver.Expiry{From: sent, TTL: ss.ttl}
	if change := ss.d.opts.Expiry; change != nil {
		change(&e)
	}
	return e
}

// Renew implements driver.Session.
func (ss *session) Renew(ctx context.Context) (driver.Expiry, error) {
	s, sent := ss.d.s, time.Now()
	err := ss.d.do(ctx, call{op: Renew}, func() error {
		switch {
		case ss.ended: // the Store may not know it yet, if it could not be reached
			return errEnded
		case ss.expired():
			s.endSession(ss, errExpired)
			return driver.ErrNotHeld
		}
		ss.expires = time.Now().Add(ss.ttl)
		ss.timer.Reset(ss.ttl)
		return nil
	})
	if err != nil {
		return driver.Expiry{}, err
	}
	return ss.expiry(sent), nil
}

// End implements driver.Session.
func (ss *session) End(ctx context.Context) error {
	s := ss.d.s
	s.locked(func() { ss.ended = true })
	return ss.d.do(ctx, call{op: End}, func() error {
		s.endSession(ss, nil)
		return nil
	})
}
