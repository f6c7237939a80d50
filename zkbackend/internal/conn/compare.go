package conn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/go-zookeeper/zk"
)

// This file finds out whether all addresses lead to one ensemble. Any member of an ensemble can resume its sessions, and
// no other server can. So the test needs no permission and no four-letter word, and a copy of the data cannot fool it.

// A silent address delays the first lock by this time, and by a few round trips. Beside a standalone server, another
// address is probably a mistake, and so gets more time.
const (
	memberPatience     = 200 * time.Millisecond
	standalonePatience = time.Second
	maxComparing       = 2 * time.Second // no further address is asked after this time
)

// EndAndCompare ends s, which must be open and have an ephemeral node, since a session without one may be local to its
// server. It returns a permanent error if a server proves to be outside the ensemble of s. It passes over servers that do
// not answer, and a session that it cannot end times out.
//
// The session visits one server after the other. So a Client has only one connection, and a fleet that starts at once
// does not exceed maxClientCnxns.
func (s *Session) EndAndCompare(ctx context.Context) error {
	e := s.ensemble
	if e.addresses.Load() == 1 {
		_ = s.End(ctx)
		return nil
	}
	home, err := s.Conn(ctx)
	if err != nil {
		s.Stop(ErrEnded)
		return err
	}
	patience := memberPatience
	if members, _, err := home.Get("/zookeeper/config"); err == nil && len(members) == 0 || errors.Is(err, zk.ErrNoNode) {
		patience = standalonePatience
	}
	patience += 3 * time.Duration(e.latency.Load())
	home.Close() // so that Stop leaves the session open
	s.Stop(ErrEnded)
	<-s.done
	e.server.Store(home.server) // it has not failed

	var stranger *Address
	began, addrs := time.Now(), e.LookUp(ctx, s.ttl)
	for i := range uint32(len(addrs)) {
		addr := addrs[(e.First+home.server+i)%uint32(len(addrs))]
		// A former leader may deny the session, and then join the ensemble in time to confirm that. So ask twice.
		if addr != home.addr && time.Since(began) < maxComparing && s.deniedAt(ctx, addr, patience) && s.deniedAt(ctx, addr, patience) {
			stranger = &addr
			break
		}
	}
	g, err := e.dial(ctx, home.addr, s.ttl, s.greetAndEnd)
	if err == nil {
		g.tcp.Close()
	}
	switch {
	case stranger == nil:
		return ctx.Err()
	case err != nil: // the session may have expired, so the denial proves nothing
		return fmt.Errorf("zookeeper: cannot tell whether %s and %s belong to one ensemble: %s", home.addr, stranger, err.Error())
	}
	return Permanent("%s and %s do not belong to one ensemble, so a lock could have a holder on each; list only the servers of one ensemble, "+
		"in all clients at once: the present locks and marks may be on either, and distlock list shows those of each; "+
		"a server runs alone if its zoo.cfg lacks the server.N lines", home.addr, stranger)
}

// deniedAt reports whether a server with a quorum says that s does not exist.
func (s *Session) deniedAt(ctx context.Context, addr Address, patience time.Duration) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(patience, cancel)
	defer silence.Stop()
	g, err := s.ensemble.dial(ctx, addr, s.ttl, func(tcp net.Conn) (connectResponse, error) {
		defer silence.Stop() // the confirmation of a denial may take longer
		return s.greet(tcp)
	})
	if err == nil {
		g.tcp.Close()
	}
	return errors.Is(err, errExpired)
}
