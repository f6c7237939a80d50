package driver

import (
	"context"
	"crypto/tls"
	"net"
)

// A Config is what a driver gets from a URL, once it has registered the scheme with distlock.Register.
type Config struct {
	// URL is the user's URL with its scheme in lower case, and without distlock's parameters: prefix, ttl,
	// password_file, ca_file, cert_file, key_file and server_name. It may contain a password, so keep it
	// out of errors.
	URL string

	// Prefix separates the users of one server. It is the URL's prefix, or "distlock". Tests and benchmarks
	// append a slash and a name of their own. Drivers with different prefixes must not see each other's locks
	// and marks, even if one prefix begins with the other. So store it apart from the name, or after its length.
	Prefix string

	// Dial opens a connection. Use it for all connections, below TLS: the conformance suite and the
	// benchmark cut and delay them here. It is never nil.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Password returns what the URL's password_file contains now. Call it for each login. It is nil if
	// the URL has no such file. A driver that cannot use it must fail if it is set.
	Password func() string

	// TLS returns a new configuration from the URL's ca_file, cert_file, key_file and server_name. Call it for
	// each connection, since the files may change. It is nil if the URL has none of these. A driver that
	// cannot use it must fail if it is set.
	TLS func() *tls.Config
}
