//go:build linux

package torture

import (
	"errors"
	"net"
	"net/rpc"
	"slices"
	"sync"
	"testing"

	"example.com/distlock"
	"example.com/distlock/fence"
)

// A store is the database that the locks protect. It has registers behind a fence, and suffers no faults.
// It also passes detached locks from one worker to another.
type store struct {
	guard  fence.Guard
	values map[string]string

	mu       sync.Mutex
	detached []Transfer
}

// An Access reads a register, or writes it if Value is not empty. Package rpc needs it exported.
type Access struct {
	Register string
	Token    distlock.Token
	Value    string
}

// An Answer is the result of an Access.
type Answer struct {
	Value   string
	Refused bool // by the fence
}

func (s *store) Do(a Access, answer *Answer) error {
	err := s.guard.Do(a.Register, a.Token, func() error {
		if a.Value != "" {
			s.values[a.Register] = a.Value
		}
		answer.Value = s.values[a.Register]
		return nil
	})
	if answer.Refused = errors.Is(err, fence.ErrStale); answer.Refused {
		return nil
	}
	return err
}

// A Transfer is a detached lock that a worker leaves, or a worker's request for one.
type Transfer struct {
	Round  int
	Worker string
	Hold   *hold
}

// Leave keeps a detached lock for Collect.
func (s *store) Leave(left Transfer, _ *bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.detached = append(s.detached, left)
	return nil
}

// Collect removes and returns the newest lock that another worker has left in the same round, if there is one.
func (s *store) Collect(request Transfer, found *Transfer) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, left := range slices.Backward(s.detached) {
		if left.Round == request.Round && left.Worker != request.Worker {
			*found, s.detached = left, slices.Delete(s.detached, i, i+1)
			break
		}
	}
	return nil
}

// serveStore serves a store until the end of the test, and returns its address.
func serveStore(t *testing.T) string {
	server := rpc.NewServer()
	must(t, server.RegisterName("store", &store{values: map[string]string{}}))
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { server.ServeConn(conn) }) // until the worker ends
		}
	})
	t.Cleanup(func() {
		ln.Close()
		serving.Wait()
	})
	return ln.Addr().String()
}
