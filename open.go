package distlock

import (
	"context"
	"fmt"
	"slices"

	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
)

// Open returns a Client for the servers that a URL names. Import the backends that the program
// should support; it links no others:
//
//	import _ "example.com/distlock/redisbackend"
//
//	client, err := distlock.Open(ctx, os.Getenv("DISTLOCK_SERVER"))
//
// The URLs are
//
//	redis://host:6379/0
//	redis+sentinel://host1:26379,host2:26379/mymaster/0
//	redis+cluster://host1:6379,host2:6379
//	redlock://host1:6379,host2:6379,host3:6379
//	zookeeper://host1:2181,host2:2181/chroot
//	etcd://host1:2379,host2:2379
//	unix:///path/to/redis.sock?db=0
//	postgres://host:5432/database
//	memory://name
//
// Ports, databases and the chroot are optional. Credentials go before the hosts, as in
// redis://user:password@host. For TLS, add an s to the backend's name: rediss, rediss+cluster,
// etcds. PostgreSQL takes sslmode instead. All backends take the parameters prefix and ttl, and all
// servers password_file, ca_file, cert_file, key_file and server_name. "distlock help urls" lists
// these and each backend's own.
// [WithTTL] overrides the URL's ttl. [Register] adds schemes.
//
// Open also takes valkey in place of redis, Azure's connection strings, and the usual parameters of
// other Redis clients, such as ssl=true. It takes PostgreSQL's key=value strings too, as in
// "host=db dbname=shop prefix=billing". For other forms, the error says what to write. Open refuses
// a slip that would choose other locks, such as an empty prefix or one in quotes.
//
// Open does not wait for the servers, so a program can start while they are down, and the first
// call reports a wrong password or TLS setting. The exception is etcd with a password, where Open
// tries for up to 4 s to log in, and fails if a server refuses that. ctx limits only this wait.
//
// [Client.Close] closes the connections. If the URL is invalid, the error matches ErrInvalid. No
// error contains the password.
func Open(ctx context.Context, url string, opts ...Option) (*Client, error) {
	u, err := serverurl.Parse(url)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	if u.TTL > 0 {
		opts = slices.Concat([]Option{WithTTL(u.TTL)}, opts)
	}
	var c *Client
	err = u.Open(ctx, func(d driver.Driver) (err error) {
		c, err = New(d, opts...)
		return err
	})
	if err == nil {
		c.check.explain = u.Explain
		c.recoverers = append(c.recoverers, u.Rotation())
		u.OnWarning(func(err error) { c.warn(context.Background(), err) })
	}
	return c, err
}

// Register makes a backend available under a URL scheme: to [Open], to conformance.RunURL and to package bench. A
// backend calls it in its init function:
//
//	func init() { distlock.Register("consul", open) }
//
// open returns a driver whose Close also closes its connections. It should not wait for the server. If the URL is
// invalid, its error should match ErrInvalid.
//
// Register panics if the scheme is taken, or is not a valid scheme in lower case.
func Register(scheme string, open func(context.Context, driver.Config) (driver.Driver, error)) {
	if err := serverurl.RegisterOpaque(scheme, open); err != nil {
		panic(fmt.Sprintf("distlock: Register(%q): %v", scheme, err))
	}
}
