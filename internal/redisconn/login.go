package redisconn

import (
	"cmp"
	"context"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

func wrongPassword(err error) bool { return says(err, []string{"WRONGPASS", "invalid password"}) }

// loginHook passes the login of each handshake through URL.LogIn. A provider of credentials does not learn whether
// the server has accepted them.
func loginHook(u *serverurl.URL) hook {
	return func(ctx context.Context, cmd redis.Cmder, next redis.ProcessHook) error {
		var password *any // among the arguments
		switch args := cmd.Args(); {
		case cmd.Name() == "hello" && len(args) > 4 && args[2] == "auth":
			password = &args[4]
		case cmd.Name() == "auth":
			password = &args[len(args)-1]
		default:
			return next(ctx, cmd)
		}
		return u.LogIn("password", func(p string) error {
			*password = p
			return next(ctx, cmd)
		}, wrongPassword)
	}
}

// logInToSentinels sets the credentials for the Sentinels. go-redis takes only fixed ones, so a password from a file is
// sent after its handshake. So is the client's name, which a Sentinel refuses before the login.
func logInToSentinels(o *redis.FailoverOptions, u *serverurl.URL) {
	if u.Param("sentinel_password_file") == "" {
		o.SentinelUsername, o.SentinelPassword = u.Param("sentinel_user"), u.Param("sentinel_password")
		return
	}
	name := o.ClientName
	o.ClientName = ""
	o.OnConnect = func(ctx context.Context, conn *redis.Conn) (err error) {
		if isSentinel := !strings.Contains(conn.String(), "<"+FailoverAddr+" "); isSentinel {
			user := cmp.Or(u.Param("sentinel_user"), "default") // without a user, AUTH fails if no password is set
			err = u.LogIn("sentinel_password", func(password string) error { return conn.AuthACL(ctx, user, password).Err() }, wrongPassword)
		}
		if err == nil && name != "" {
			err = conn.ClientSetName(ctx, name).Err()
		}
		return err
	}
}
