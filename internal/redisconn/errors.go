package redisconn

import (
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
)

// Errors with these texts last until somebody changes the server or the program.
var (
	// A missing permission.
	forbiddenTexts = []string{
		"NOPERM",                        // for a direct command
		"The user executing the script", // for a command in a script, on Redis 6.2 and 7.0
		"ACL failure in script",         // the same, on Redis 7.2 and newer
	}
	// A command that was renamed or disabled, or that is not allowed in scripts.
	disabledTexts = []string{
		"unknown command", "Unknown Redis command", "Unknown command called from", "command is not allowed from",
		"unsupported command", // Envoy
		") is not supported",  // miniredis, for a section of INFO
	}
	// The server wants a password, and got none.
	noPasswordTexts = []string{
		"NOAUTH",
		"Protocol error: unauthenticated", // instead of NOAUTH, for a long command
	}
	// The server's TLS refuses the client's certificate, or has got none.
	certificateTexts = []string{
		"tls: certificate required", "tls: handshake failure", "tls: bad certificate", "tls: unknown certificate",
		"tls: expired certificate", "tls: revoked certificate", "tls: unsupported certificate",
	}
	// One side refuses the other's password or certificate.
	loginTexts = slices.Concat(noPasswordTexts, certificateTexts, []string{
		"WRONGPASS", "ERR invalid password", "ERR AUTH", "tls: failed to verify certificate",
	})
	permanentTexts = slices.Concat(forbiddenTexts, disabledTexts, loginTexts, []string{
		"DENIED", "NOPROTO",
		"ERR DB index is out of range",
		"ERR Error compiling script",
		"ERR This instance has cluster support disabled",
		"tls: protocol version not supported", "tls: first record does not look like a TLS handshake",
	})
)

// says reports whether err contains one of the texts.
func says(err error, texts []string) bool {
	return err != nil && slices.ContainsFunc(texts, func(t string) bool { return strings.Contains(err.Error(), t) })
}

// Forbidden reports whether err says that the user lacks a permission.
func Forbidden(err error) bool { return says(err, forbiddenTexts) }

// Disabled reports whether err says that the server does not have a command.
func Disabled(err error) bool {
	return says(err, disabledTexts) ||
		err != nil && redis.HasErrorPrefix(err, "invalid request") // an old Envoy, for a command without arguments
}

// Refused reports whether a command is Forbidden or Disabled.
func Refused(err error) bool { return Forbidden(err) || Disabled(err) }

// Permanent reports whether err is permanent: retrying cannot fix it. Errors like READONLY,
// LOADING and CLUSTERDOWN are not permanent, since they also occur during failovers and
// restarts.
func Permanent(err error) bool {
	return errors.Is(err, redis.ErrClosed) || // the program has closed the Redis client
		says(err, permanentTexts) || crossSlot(err)
}

// Classify wraps err in a driver.PermanentError if it is permanent, and adds the cause where the
// error does not tell it.
func Classify(err error) error {
	if errors.Is(err, io.EOF) && strings.HasSuffix(err.Error(), "EOF") && !Permanent(err) {
		return fmt.Errorf("%w (the server or a proxy has closed the connection)", err)
	}
	if _, ok := errors.AsType[*driver.PermanentError](err); ok || !Permanent(err) {
		return err
	}
	switch err = WithoutArgs(err); {
	case says(err, noPasswordTexts):
		err = fmt.Errorf("the server needs a password: %w", err)
	case says(err, certificateTexts):
		err = fmt.Errorf("%w; check that the client has a certificate that the server accepts", err)
	case crossSlot(err):
		err = fmt.Errorf(`%w; the server or proxy does not hash keys by their first {tag}: on Redis Cloud and Redis Software, `+
			`use the Redis hashing policy, or the standard one and a name without "}"`, err)
	}
	if says(err, loginTexts) {
		err = &task.LoginError{Err: err}
	}
	return &driver.PermanentError{Err: err}
}

// WithoutArgs removes the arguments that a server repeats for an unknown command. If that is AUTH,
// they include the password. So the result does not wrap err then. It also removes the stack that
// miniredis adds to an error in a script.
func WithoutArgs(err error) error {
	for _, tail := range []string{", with args beginning with", " stack traceback:"} {
		if text, _, found := strings.Cut(err.Error(), tail); found {
			return errors.New(text)
		}
	}
	return err
}

// Permanentf returns a driver.PermanentError.
func Permanentf(format string, args ...any) error {
	return &driver.PermanentError{Err: fmt.Errorf(format, args...)}
}

// WrongType reports whether err says that a key has foreign data of another type, such as a
// list.
func WrongType(err error) bool { return err != nil && strings.Contains(err.Error(), "WRONGTYPE") }

// WritesStopped reports whether err comes from a primary that refuses writes, because it has too few replicas or
// cannot write to its disk.
func WritesStopped(err error) bool { return says(err, []string{"NOREPLICAS ", "MISCONF "}) }

// NotStarted reports whether err is the reply to a script that the server has not started, because of
// its keys. A handshake never gets such a reply, so the script was sent.
func NotStarted(err error) bool {
	return crossSlot(err) || redis.HasErrorPrefix(err, "NOPERM") && says(err, []string{" key"})
}

// crossSlot reports whether the server has not started a script, because its keys are in several slots.
func crossSlot(err error) bool {
	return says(err, []string{"CROSSSLOT", "same slot", "same hash slot"}) && !says(err, []string{"Script attempted"})
}

// Disconnected reports whether err says that a connection was closed. The pool may have more
// closed connections then.
func Disconnected(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op != "dial" && !op.Timeout() || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// TimedOut reports whether err is a timeout of the network or of a context.
func TimedOut(err error) bool {
	e, ok := errors.AsType[net.Error](err)
	return ok && e.Timeout()
}

// IsAnswer reports whether err is an error reply of the server.
func IsAnswer(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}
