package conn

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/go-zookeeper/zk"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// Errors of sessions and connections. A server's refusal matches an error of package zk instead.
var (
	ErrEnded          = errors.New("zookeeper: session ended")
	ErrDisconnected   = errors.New("connection lost")                    // the request may have succeeded
	ErrNoReply        = errors.New("no reply")                           // to a handshake
	ErrTimeoutReduced = errors.New("server reduced the session timeout") // the session is lost, but its nodes remain

	errExpired      = fmt.Errorf("%w: %w", driver.ErrNotHeld, zk.ErrSessionExpired)
	errInvalidReply = errors.New("invalid reply from the server")
	errHungUp       = errors.New("server closed the connection; perhaps it is starting, has no majority, has reached maxClientCnxns, or expects TLS")
	errHungUpInTLS  = errors.New("server closed the connection during the TLS handshake; perhaps it has reached maxClientCnxns, or this is not its secureClientPort")
)

// hungUp reports whether the server has closed a connection. Chance decides which of these errors the client sees.
func hungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// classify explains err, the error of a request for path. The result matches
// ErrDisconnected if the server has not replied: then the request may have succeeded. It
// is a driver.PermanentError if retrying cannot help.
func classify(err error, path string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, zk.ErrConnectionClosed), errors.Is(err, zk.ErrClosing), errors.Is(err, zk.ErrNoServer), errors.Is(err, errInvalidReply),
		errors.Is(err, zk.ErrSessionExpired), errors.Is(err, zk.ErrSessionMoved): // reconnecting shows whether the session still exists
		return fmt.Errorf("%w: %w", ErrDisconnected, err)
	case errors.Is(err, zk.ErrNoAuth):
		return Permanent("no permission on %s; check the credentials and the ACL (ZooKeeper accepts any password at the login): %w", Shorten(path), err)
	case errors.Is(err, zk.ErrInvalidACL):
		return Permanent("server rejected the ACL for %s (an ACL with scheme auth needs credentials): %w", Shorten(path), err)
	case errors.Is(err, zk.ErrAuthFailed):
		return Permanent("server rejected %s: %w", Shorten(path), err)
	}
	switch unknownCode(err) {
	case codeUnimplemented:
		return Permanent("server does not support container nodes; use ZooKeeper 3.5 or later: %w", err)
	case codeAuthRequired:
		return Permanent("server demands authentication; give credentials (in the URL or Options.Auth) or a client certificate to match its enforce.auth.schemes "+
			"(distlock does not support SASL, which sessionRequireClientSASLAuth demands): %w", err)
	case codeQuotaExceeded:
		err = fmt.Errorf("a hard quota is reached; raise it with setquota, or hold fewer locks: %w", err)
	case codeLocalSession:
		return Permanent("server keeps sessions local, so they cannot hold locks; set localSessionsUpgradingEnabled=true: %w", err)
	case codeReadOnly:
		return fmt.Errorf("%w: server is read-only, since it has lost the quorum: %w", ErrDisconnected, err)
	case codeUnknownSession:
		return fmt.Errorf("%w: server does not know the session: %w", ErrDisconnected, err)
	case codeThrottled:
		err = fmt.Errorf("server is overloaded and has dropped the request: %w", err)
	}
	return fmt.Errorf("zookeeper: %s: %w", Shorten(path), err)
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
func classifyHandshake(err error, addr Address) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, plain := errors.AsType[tls.RecordHeaderError](err)
	var alert string // package tls does not export the type of the alerts that it receives
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		alert = op.Err.Error()
	}
	switch {
	case untrusted:
		return Permanent("%s: %w; check the host name and the client's RootCAs", addr, err)
	case plain:
		return Permanent("%s: %w; use the server's secureClientPort", addr, err)
	case strings.Contains(alert, "certificate"):
		return Permanent("%s: %w; check that the client has a certificate that the server accepts", addr, err)
	case strings.Contains(alert, "protocol version"), strings.Contains(alert, "handshake failure"):
		return Permanent("%s: %w; check the TLS versions, the cipher suites and the client's certificate", addr, err)
	}
	return fmt.Errorf("zookeeper: %s: %w", addr, err)
}

// A failure is the error of the last attempt to connect to an address.
type failure struct {
	addr Address
	err  error
}

// mostTelling chooses among the errors of all servers. One server with a bad certificate must
// not end the retries while another one may recover. But another address of the same host at
// which nothing listens, such as an unused IPv6 address, must not hide the certificate.
func mostTelling(failures []failure) error {
	rank := func(f failure) int {
		op, ok := errors.AsType[*net.OpError](f.err)
		switch {
		case task.IsPermanent(f.err):
			return 1
		case !ok || op.Op != "dial":
			return 3
		case slices.ContainsFunc(failures, func(g failure) bool { return g.addr.Host == f.addr.Host && task.IsPermanent(g.err) }):
			return 0
		}
		return 2
	}
	return slices.MaxFunc(failures, func(a, b failure) int { return rank(a) - rank(b) }).err
}

// Shorten returns as much of s as an error should repeat.
func Shorten(s string) string {
	const limit = 300 // bytes; more than the longest root
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "..."
}

// Permanent formats an error that retrying cannot fix.
func Permanent(format string, args ...any) error {
	return &driver.PermanentError{Err: fmt.Errorf("zookeeper: "+format, args...)}
}
