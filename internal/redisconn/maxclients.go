package redisconn

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
)

// errMaxClients begins with the server's words, since go-redis retries after those. It is no redis.Error.
var errMaxClients = errors.New("ERR max number of clients reached: raise the server's maxclients, or close other connections")

// errNoHandshake is a guess. With TLS, the server hangs up before the handshake, and gives no reason.
var errNoHandshake = errors.New("closed before the TLS handshake, as by a server at maxclients, or by a proxy without a server")

// nameMaxClients keeps the reason that a server at its maxclients gives without TLS. go-redis would repeat HELLO on the
// closed connection, or take the reason for the reply of an old server, and report only its next failure. If a server
// hangs up without a reason, the error tells SkipClosed that the connection was new.
func nameMaxClients(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
	if cmd.Name() != "hello" {
		return next(ctx, cmd)
	}
	err := next(ctx, sentOnce{cmd})
	if redis.HasErrorPrefix(err, "max number of clients") {
		return errMaxClients
	}
	if Disconnected(err) {
		return closedAtHello{err}
	}
	return err
}
