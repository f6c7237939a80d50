package zkbackend

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/lease"
)

var (
	errEnded          = errors.New("zookeeper: session ended")
	errExpired        = fmt.Errorf("%w: %w", driver.ErrNotHeld, zk.ErrSessionExpired)
	errNodeDeleted    = errors.New("zookeeper: somebody else deleted the lock's node")
	errNodeUnlisted   = lease.RemainsError{Err: fmt.Errorf("%w, or a server hides it; see docs/zookeeper.md#hidden-nodes", errNodeDeleted)}
	errDisconnected   = errors.New("connection lost")
	errNoReply        = errors.New("no reply")
	errInvalidReply   = errors.New("invalid reply from the server")
	errTimeoutReduced = lease.RemainsError{Err: errors.New("server reduced the session timeout")}
)

// classify explains err, the error of a request for path. The result matches
// errDisconnected if the server has not replied: then the request may have succeeded. It
// is a driver.PermanentError if retrying cannot help.
func classify(err error, path string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, zk.ErrConnectionClosed), errors.Is(err, zk.ErrClosing), errors.Is(err, zk.ErrNoServer), errors.Is(err, errInvalidReply),
		errors.Is(err, zk.ErrSessionExpired), errors.Is(err, zk.ErrSessionMoved): // reconnecting shows whether the session still exists
		return fmt.Errorf("%w: %w", errDisconnected, err)
	case errors.Is(err, zk.ErrNoAuth):
		return permanent("no permission on %s; check the credentials and the ACL: %w", shorten(path), err)
	case errors.Is(err, zk.ErrInvalidACL):
		return permanent("server rejected the ACL for %s (an ACL with scheme auth needs credentials): %w", shorten(path), err)
	case errors.Is(err, zk.ErrAuthFailed):
		return permanent("server rejected %s: %w", shorten(path), err)
	}
	switch unknownCode(err) {
	case codeUnimplemented:
		return permanent("server does not support container nodes; use ZooKeeper 3.5 or later: %w", err)
	case codeAuthRequired:
		return permanent("server demands authentication; give credentials (in the URL or Options.Auth) or a client certificate to match its enforce.auth.schemes "+
			"(distlock does not support SASL, which sessionRequireClientSASLAuth demands): %w", err)
	case codeQuotaExceeded:
		err = fmt.Errorf("a hard quota is reached; raise it with setquota, or hold fewer locks: %w", err)
	case codeLocalSession:
		return permanent("server keeps sessions local, so they cannot hold locks; set localSessionsUpgradingEnabled=true: %w", err)
	case codeReadOnly:
		return fmt.Errorf("%w: server is read-only, since it has lost the quorum: %w", errDisconnected, err)
	case codeUnknownSession:
		return fmt.Errorf("%w: server does not know the session: %w", errDisconnected, err)
	case codeThrottled:
		err = fmt.Errorf("server is overloaded and has dropped the request: %w", err)
	}
	return fmt.Errorf("zookeeper: %s: %w", shorten(path), err)
}

// Error codes of the server that package zk does not know.
const (
	codeUnimplemented  zk.ErrCode = -6
	codeUnknownSession zk.ErrCode = -12
	codeReadOnly       zk.ErrCode = -119
	codeLocalSession   zk.ErrCode = -120
	codeAuthRequired   zk.ErrCode = -124
	codeQuotaExceeded  zk.ErrCode = -125
	codeThrottled      zk.ErrCode = -127
)

// unknownCode returns the code that package zk has put in the text of err, or 0.
func unknownCode(err error) (code zk.ErrCode) {
	_, _ = fmt.Sscanf(err.Error(), "unknown error: %d", &code)
	return code
}

// classifyHandshake explains the error of an attempt to connect to addr. The result is a
// driver.PermanentError if the TLS settings of client and server do not match.
func classifyHandshake(err error, addr address) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	var alert string // package tls does not export the type of the alerts that it receives
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		alert = op.Err.Error()
	}
	switch {
	case untrusted:
		return permanent("%s: %w; check the host name and the client's RootCAs", addr, err)
	case plain:
		return permanent("%s: %w; use the server's secureClientPort", addr, err)
	case strings.Contains(alert, "certificate"):
		return permanent("%s: %w; check that the client has a certificate that the server accepts", addr, err)
	case strings.Contains(alert, "protocol version"), strings.Contains(alert, "handshake failure"):
		return permanent("%s: %w; check the TLS versions, the cipher suites and the client's certificate", addr, err)
	}
	return fmt.Errorf("zookeeper: %s: %w", addr, err)
}

// A failure is the error of the last attempt to connect to an address.
type failure struct {
	addr address
	err  error
}

// mostTelling chooses among the errors of all servers. One server with a bad certificate must
// not end the retries while another one may recover. But another address of the same host at
// which nothing listens, such as an unused IPv6 address, must not hide the certificate.
func mostTelling(failures []failure) error {
	rank := func(f failure) int {
		op, ok := errors.AsType[*net.OpError](f.err)
		switch {
		case isPermanent(f.err):
			return 1
		case !ok || op.Op != "dial":
			return 3
		case slices.ContainsFunc(failures, func(g failure) bool { return g.addr.host == f.addr.host && isPermanent(g.err) }):
			return 0
		}
		return 2
	}
	return slices.MaxFunc(failures, func(a, b failure) int { return rank(a) - rank(b) }).err
}

// shorten returns as much of s as an error should repeat.
func shorten(s string) string {
	const limit = 300 // bytes; more than the longest root
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "..."
}

func permanent(format string, args ...any) error {
	return &driver.PermanentError{Err: fmt.Errorf("zookeeper: "+format, args...)}
}

func isPermanent(err error) bool {
	var p *driver.PermanentError
	return errors.As(err, &p)
}
