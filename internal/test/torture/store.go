//go:build linux

package torture

import (
	"errors"
	"net"
	"net/rpc"
	"sync"
	"testing"

	"example.com/distlock"
	"example.com/distlock/fence"
)

// A store is the database that the locks protect. It has registers behind a fence, and suffers no faults.
type store struct {
	guard  fence.Guard
	values map[string]string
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

const storeMethod = "store.Do"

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
