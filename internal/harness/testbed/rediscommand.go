package testbed

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// redisLogin is what a client needs to connect to a Redis server or a Sentinel.
type redisLogin struct {
	password string
	tls      tlsMode
}

// commandTimeout keeps a paused server from blocking a wait that has other servers to ask.
const commandTimeout = 2 * time.Second

// process runs one command with a new client. An old one would back off from a server that was
// dead, and so report its return late.
func (l redisLogin) process(ctx context.Context, addr string, cmd redis.Cmder) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var d net.Dialer
	tcp, err := d.DialContext(ctx, "tcp", addr) // go-redis would log each failed dial
	if err != nil {
		return err
	}
	defer tcp.Close()
	defer context.AfterFunc(ctx, func() { _ = tcp.Close() })()
	conn := tcp
	if l.tls != noTLS {
		conn = tls.Client(tcp, l.tls.clientConfig())
	}
	client := redis.NewClient(&redis.Options{
		Addr:                  addr,
		Dialer:                func(context.Context, string, string) (net.Conn, error) { return conn, nil },
		Password:              l.password,
		Protocol:              2,
		MaxRetries:            -1,
		DisableIdentity:       true,
		ContextTimeoutEnabled: true,
	})
	defer client.Close()
	return client.Process(ctx, cmd)
}

// process runs one command on a Redis server or a Sentinel.
func (s *Server) process(ctx context.Context, cmd redis.Cmder) error {
	if err := s.login.process(ctx, s.addr, cmd); err != nil {
		return fmt.Errorf("%s at %s: %w", commandText(cmd.Args()), s.addr, err)
	}
	return nil
}

// send runs a command whose reply is a string or a number.
func (s *Server) send(ctx context.Context, command ...any) (string, error) {
	cmd := redis.NewStringCmd(ctx, command...)
	err := s.process(ctx, cmd)
	return cmd.Val(), err
}

// order runs a command whose reply must start with OK.
func (s *Server) order(ctx context.Context, command ...any) error {
	reply, err := s.send(ctx, command...)
	if err == nil && !strings.HasPrefix(reply, "OK") {
		err = fmt.Errorf("%s at %s was answered with %q", commandText(command), s.addr, reply)
	}
	return err
}

func commandText(command []any) string { return strings.TrimSpace(fmt.Sprintln(command...)) }

// infoFields returns the names and values in a text like that of INFO.
func infoFields(text string) map[string]string {
	fields := make(map[string]string)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), ":"); ok {
			fields[name] = value
		}
	}
	return fields
}

func needsPassword(err error) bool { return redis.HasErrorPrefix(err, "NOAUTH") }
