package redisconn

import (
	"bufio"
	"context"
	"io"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// ClosesAtHello reports whether the server of c answers PING, but closes the connection at HELLO. To go-redis,
// that looks like a balancer without a server. ClosesAtHello wants to see it twice, since any server may
// fail between two commands.
func ClosesAtHello(ctx context.Context, c redis.UniversalClient) bool {
	single, ok := c.(interface{ Options() *redis.Options })
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for range 2 {
		if !closesAtHello(ctx, single.Options()) {
			return false
		}
	}
	return true
}

func closesAtHello(ctx context.Context, o *redis.Options) bool {
	conn, err := o.Dialer(ctx, o.Network, o.Addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	end, _ := ctx.Deadline()
	_ = conn.SetDeadline(end) // fails only on a closed connection
	replies := bufio.NewReader(conn)
	ask := func(request string) (string, error) {
		if _, err := io.WriteString(conn, request); err != nil {
			return "", err
		}
		line, err := replies.ReadSlice('\n')
		return string(line), err
	}
	// Other errors, such as that for too many clients, come just before the server closes the connection.
	if reply, _ := ask("*1\r\n$4\r\nPING\r\n"); reply != "+PONG\r\n" && !strings.HasPrefix(reply, "-NOAUTH") {
		return false
	}
	_, err = ask("*2\r\n$5\r\nHELLO\r\n$1\r\n2\r\n")
	return Disconnected(err)
}
