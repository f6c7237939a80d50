package redistest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// FakeServer is a server whose replies the test chooses. It simulates what a test cannot get
// from a real server: an old version, or a certain number of redirections.
type FakeServer struct {
	ln     net.Listener
	answer func(args []string) string // a RESP reply
	wg     sync.WaitGroup

	mu    sync.Mutex
	conns []net.Conn
}

// NewFakeServer starts a FakeServer.
func NewFakeServer(t testing.TB, answer func(args []string) string) *FakeServer {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &FakeServer{ln: ln, answer: answer}
	f.wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			f.mu.Lock()
			f.conns = append(f.conns, c)
			f.mu.Unlock()
			f.wg.Go(func() { f.serve(c) })
		}
	})
	t.Cleanup(func() {
		ln.Close()
		f.mu.Lock()
		for _, c := range f.conns {
			c.Close()
		}
		f.mu.Unlock()
		f.wg.Wait()
	})
	return f
}

// Addr returns the address of f.
func (f *FakeServer) Addr() string { return f.ln.Addr().String() }

func (f *FakeServer) serve(c net.Conn) {
	r := bufio.NewReader(c)
	number := func(kind byte) (int, error) {
		line, err := r.ReadString('\n')
		if err != nil || line[0] != kind {
			return 0, errors.Join(fmt.Errorf("bad request %q", line), err)
		}
		return strconv.Atoi(strings.TrimSpace(line[1:]))
	}
	for {
		n, err := number('*')
		if err != nil {
			return
		}
		args := make([]string, n)
		for i := range args {
			size, err := number('$')
			if err != nil {
				return
			}
			buf := make([]byte, size+2)
			if _, err := io.ReadFull(r, buf); err != nil {
				return
			}
			args[i] = string(buf[:size])
		}
		args[0] = strings.ToUpper(args[0])
		reply := "-ERR unknown command 'HELLO'\r\n"
		if args[0] != "HELLO" {
			reply = f.answer(args)
		}
		if _, err := io.WriteString(c, reply); err != nil {
			return
		}
	}
}

// Bulk encodes a string for a reply.
func Bulk(s string) string { return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s) }
