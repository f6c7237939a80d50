package pgbackend

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"example.com/distlock/driver"
)

// An unknownOutcome is the error of a request that the server may have run, or may still run.
type unknownOutcome struct{ error }

func (e unknownOutcome) Unwrap() error { return e.error }

func mayHaveRun(err error) bool {
	_, ok := errors.AsType[unknownOutcome](err)
	return ok
}

// rolledBack reports whether the server has answered with an error that ends only the transaction.
func rolledBack(err error) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.SeverityUnlocalized == "ERROR"
}

// A serverError names the server, and gives each reason once. It leaves out a refusal of TLS after which pgx went on.
type serverError struct {
	hosts string
	err   error
}

func (e serverError) Unwrap() error { return e.err }

func (e serverError) Error() string {
	var reasons []string
	for _, err := range attempts(e.err) {
		reasons = append(slices.DeleteFunc(reasons, refusesTLS), err.Error())
	}
	text := strings.Join(slices.Compact(reasons), "; ")
	if _, named := errors.AsType[*pgconn.ConnectError](e.err); named {
		return text
	}
	return e.hosts + ": " + text
}

func refusesTLS(text string) bool { return strings.HasSuffix(text, "server refused TLS connection") }

// explain adds the server and the fix to err, and marks it as permanent if retrying cannot help.
func (db *database) explain(err error) error {
	err = serverError{db.addresses, err}
	advised := db.withAdvice(err)
	switch {
	case misconfigured(err):
		return &driver.PermanentError{Err: advised}
	case refusesLogin(err):
		return &driver.PermanentError{Err: fmt.Errorf("%w: %w", driver.ErrLogin, advised)}
	}
	return advised
}

// misconfigured reports whether the database, the schema, a table, a right or a parameter is missing.
func misconfigured(err error) bool {
	return lacksTables(err) || lacksRights(err) || hasCode(err, "42703", "42704", "42602") || unknownParameter(err)
}

// unknownParameter reports whether the server refuses the name of a parameter at the login.
func unknownParameter(err error) bool {
	_, connecting := errors.AsType[*pgconn.ConnectError](err)
	return connecting && hasCode(err, "42704", "42602") || fromPgBouncer(err, "unsupported startup parameter")
}

func lacksTables(err error) bool {
	return hasCode(err, "3D000", "3F000", "42P01") || fromPgBouncer(err, "no such database")
}

func lacksRights(err error) bool { return hasCode(err, "42501") }

// serverFull reports whether the server or PgBouncer has reached a limit of connections.
func serverFull(err error) bool {
	return hasCode(err, "53300") || fromPgBouncer(err, "no more connections allowed", "client connections exceeded")
}

func wrongPassword(err error) bool {
	return hasCode(err, "28P01") || fromPgBouncer(err, "authentication failed", "no such user")
}

func demandsTLS(err error) bool { return fromPgBouncer(err, "SSL required") }

// refusesLogin looks at all attempts of pgx, which tries each host with and without TLS. One that has failed for another
// reason may succeed the next time, unless the password is wrong.
func refusesLogin(err error) bool {
	return wrongPassword(err) || allAttempts(err, func(err error) bool {
		_, badName := errors.AsType[*tls.CertificateVerificationError](err)
		_, badAuthority := errors.AsType[x509.UnknownAuthorityError](err)
		return badName || badAuthority || hasCode(err, "28000") || refusesTLS(err.Error()) || demandsTLS(err)
	})
}

// attempts splits an error that stands for several logins.
func attempts(err error) (all []error) {
	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		return []error{err}
	}
	for _, err := range joined.Unwrap() {
		all = append(all, attempts(err)...)
	}
	return all
}

func hasCode(err error, codes ...string) bool {
	return slices.ContainsFunc(attempts(err), func(err error) bool {
		e, ok := errors.AsType[*pgconn.PgError](err)
		return ok && slices.Contains(codes, e.Code)
	})
}

// fromPgBouncer goes by the text, since PgBouncer gives all its errors the same code.
func fromPgBouncer(err error, texts ...string) bool {
	return hasCode(err, "08P01") && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}
