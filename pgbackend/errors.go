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

// explain adds the server to err, and marks it as permanent if retrying cannot help.
func (db *database) explain(err error) error {
	if _, named := errors.AsType[*pgconn.ConnectError](err); !named {
		err = fmt.Errorf("%s: %w", db.hosts, err)
	}
	switch {
	case misconfigured(err):
		return &driver.PermanentError{Err: err}
	case refusesLogin(err):
		return &driver.PermanentError{Err: fmt.Errorf("%w: %w", driver.ErrLogin, err)}
	}
	return err
}

// misconfigured reports whether the database, the schema, a table, a right or a parameter is missing.
func misconfigured(err error) bool {
	return hasCode(err, "3D000", "3F000", "42P01", "42703", "42501", "42704", "42602") ||
		fromPgBouncer(err, "no such database", "unsupported startup parameter")
}

func refusesLogin(err error) bool {
	_, badName := errors.AsType[*tls.CertificateVerificationError](err)
	_, badAuthority := errors.AsType[x509.UnknownAuthorityError](err)
	noTLS := strings.HasSuffix(err.Error(), "server refused TLS connection") // and pgx has nothing left to try
	return badName || badAuthority || noTLS || hasCode(err, "28000", "28P01") || fromPgBouncer(err, "authentication failed", "no such user")
}

func hasCode(err error, codes ...string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && slices.Contains(codes, e.Code)
}

// fromPgBouncer goes by the text, since PgBouncer gives all its errors the same code.
func fromPgBouncer(err error, texts ...string) bool {
	return hasCode(err, "08P01") && slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(err.Error(), text) })
}
