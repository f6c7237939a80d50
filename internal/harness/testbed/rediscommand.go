package testbed

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"
)

// redisLogin is what a client needs to connect to a Redis server or a Sentinel.
type redisLogin struct {
	password string
	tls      tlsMode
}

// commandTimeout keeps a paused server from blocking a wait that has other servers to ask.
const commandTimeout = 2 * time.Second

// send runs one command on a new connection. The pool of a client library would back off from
// a server that was dead, and so report its return late.
func (l redisLogin) send(ctx context.Context, addr string, command ...string) (redisReply, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var d net.Dialer
	tcp, err := d.DialContext(ctx, "tcp", addr)
	if err != nil {
		return redisReply{}, err
	}
	defer tcp.Close()
	defer context.AfterFunc(ctx, func() { _ = tcp.SetDeadline(time.Now()) })()
	conn := tcp
	if l.tls != noTLS {
		conn = tls.Client(tcp, l.tls.clientConfig())
	}
	in := bufio.NewReader(conn)
	run := func(words ...string) (redisReply, error) {
		request := fmt.Appendf(nil, "*%d\r\n", len(words))
		for _, w := range words {
			request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(w), w)
		}
		if _, err := conn.Write(request); err != nil {
			return redisReply{}, err
		}
		return readRedisReply(in)
	}
	if l.password != "" {
		if _, err := run("AUTH", l.password); err != nil {
			return redisReply{}, err
		}
	}
	return run(command...)
}

// send runs one command on a Redis server or a Sentinel.
func (s *Server) send(ctx context.Context, command ...string) (redisReply, error) {
	reply, err := s.login.send(ctx, s.addr, command...)
	if err != nil {
		err = fmt.Errorf("%s at %s: %w", strings.Join(command, " "), s.addr, err)
	}
	return reply, err
}

// order runs a command whose reply must start with OK.
func (s *Server) order(ctx context.Context, command ...string) error {
	reply, err := s.send(ctx, command...)
	if err == nil && !strings.HasPrefix(reply.text, "OK") {
		err = fmt.Errorf("%s at %s was answered with %q", strings.Join(command, " "), s.addr, reply.text)
	}
	return err
}

// redisReply is a string, a number or an array.
type redisReply struct {
	text  string
	items []redisReply
}

// fields returns the names and values in an array of pairs, or in a text like that of INFO.
func (r redisReply) fields() map[string]string {
	fields := make(map[string]string)
	for i := 0; i+1 < len(r.items); i += 2 {
		fields[r.items[i].text] = r.items[i+1].text
	}
	for line := range strings.Lines(r.text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

// redisError is an error reply.
type redisError string

func (e redisError) Error() string { return string(e) }

func needsPassword(err error) bool {
	reply, ok := errors.AsType[redisError](err)
	return ok && strings.HasPrefix(string(reply), "NOAUTH")
}

func readRedisReply(in *bufio.Reader) (redisReply, error) {
	line, err := in.ReadString('\n')
	if err != nil {
		return redisReply{}, err
	}
	first, rest := line[0], strings.TrimSpace(line[1:])
	n, err := strconv.Atoi(rest)
	switch {
	case first == '+' || first == ':':
		return redisReply{text: rest}, nil
	case first == '-':
		return redisReply{}, redisError(rest)
	case first != '$' && first != '*' || err != nil:
		return redisReply{}, fmt.Errorf("unexpected reply %q", line)
	case n < 0: // nil
		return redisReply{}, nil
	case first == '$':
		var text strings.Builder
		if _, err := io.CopyN(&text, in, int64(n)); err != nil {
			return redisReply{}, err
		}
		_, err := in.Discard(len("\r\n"))
		return redisReply{text: text.String()}, err
	}
	var array redisReply
	for range n {
		item, err := readRedisReply(in)
		if err != nil {
			return redisReply{}, err
		}
		array.items = append(array.items, item)
	}
	return array, nil
}
