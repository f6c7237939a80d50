package pgbackend

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// This file says what to do about the errors that only PostgreSQL has. distlock.Open adds the advice that fits all
// drivers: on hosts, ports, the server's certificate, and special characters in a password.

// withAdvice adds the fix to err, if it is known.
func (db *database) withAdvice(err error) error {
	if _, connecting := errors.AsType[*pgconn.ConnectError](err); connecting && db.addresses == hiddenHosts && !db.wasReady.Load() {
		return errAmbiguousURL
	}
	if unknownParameter(err) && parameterFollowsPassword(db.config.ConnConfig) {
		return fmt.Errorf("%s: %w", db.addresses, errParameterAfterPassword)
	}
	if fix := fixFor(err, db.wasReady.Load()); fix != "" {
		return fmt.Errorf("%w; %s", err, fix)
	}
	if errors.Is(err, context.DeadlineExceeded) && db.latest.Load().wasFull() {
		return fmt.Errorf("%w; the server refuses further connections: %s", err, fullServerFix)
	}
	return err
}

const fullServerFix = "close idle connections, lower pool_max_conns, or raise the limit: max_connections, a CONNECTION LIMIT, or PgBouncer's max_client_conn"

// hiddenHosts stands for the hosts of a URL that isAmbiguous.
const hiddenHosts = "the server"

var errAmbiguousURL = errors.New("cannot connect, and the reason is not shown since it may quote a part of the password; " +
	"write / and ? in a password as %2F and %3F, and @ in a parameter as %40")

var errParameterAfterPassword = errors.New("the server refuses a parameter, whose name is not shown since it may be a part of the password; " +
	"write an & of the password as %26 in a URL, use single quotes in a key=value string, and put the password last to see the name")

// parameterFollowsPassword reports whether a key that pgx does not know comes directly after a password.
func parameterFollowsPassword(config *pgx.ConnConfig) bool {
	text, value := config.ConnString(), `\s*(?:'(?:[^'\\]|\\.)*'|(?:[^\s\v\\]|\\.)*)`
	if strings.HasPrefix(text, "postgres://") || strings.HasPrefix(text, "postgresql://") {
		value = `[^&]*&+`
	}
	nextKey := regexp.MustCompile(`(?s)^` + value + `([^=]*)`)
	for _, at := range regexp.MustCompile(`(?i)password\s*=`).FindAllStringIndex(text, -1) {
		if m := nextKey.FindStringSubmatch(text[at[1]:]); m != nil {
			key := strings.TrimSpace(m[1])
			decoded, _ := url.PathUnescape(key) // it fails only in a key=value string
			for name := range config.RuntimeParams {
				if name == key || name == decoded {
					return true
				}
			}
		}
	}
	return false
}

// allAttempts reports whether all attempts of pgx match, apart from refusals of TLS. With sslmode=prefer, pgx follows a
// failed attempt with one in plaintext, whose refusal says nothing about the first failure.
func allAttempts(err error, match func(error) bool) bool {
	all := attempts(err)
	return slices.ContainsFunc(all, match) && !slices.ContainsFunc(all, func(err error) bool { return !match(err) && !refusesTLS(err.Error()) })
}

func refusedByHBA(err error) bool { return strings.Contains(err.Error(), "pg_hba.conf") }

// fixFor returns "" if it knows no fix. wasReady means that the Client has worked before.
//
// MayRecover tells refused logins apart by the words "password" and "certificate". So a fix may have one of them only
// if that is the cause.
func fixFor(err error, wasReady bool) string {
	says := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(err.Error(), part) })
	}
	connect, connecting := errors.AsType[*pgconn.ConnectError](err)
	switch {
	case fromPgBouncer(err, "no such database"):
		return "check the name of the database, or add it to [databases] in PgBouncer's configuration"
	case wasReady && lacksTables(err):
		// The Client does not create its tables again. Former holders work until their deadlines, which it cannot know. And
		// it may have reached the wrong server, while other Clients still use the right one.
		return "the lock tables are gone: check that this is the right server, wait for the longest TTL so that all " +
			"holders have stopped, and then restore the database, or create the tables with distlock check or pgbackend.CreateSQL; " +
			"restart no process before that, since it would create them"
	case wasReady && lacksRights(err):
		return "the role has lost a right: distlock check prints the GRANT statements for the tables"
	case serverFull(err):
		return fullServerFix
	case says("valid client certificate", "certificate authentication failed", "tls: unknown certificate authority"):
		return "give a certificate for this user, from an authority that the server trusts, as sslcert and sslkey"
	case connecting && wrongPassword(err) && connect.Config.Password == "":
		return "the server needs a password: give it in the URL, as password_file, or in PGPASSWORD"
	case wrongPassword(err):
		return "check the user and the password"
	case connecting && lacksTables(err):
		return "check the name of the database, which by default is that of the user, or run CREATE DATABASE"
	case connecting && lacksRights(err):
		return "grant the role CONNECT on the database, or remove a parameter that it may not set"
	case errors.Is(err, errReadOnly) && !errors.Is(err, context.DeadlineExceeded): // the primary may be the silent host
		return "locks need the primary: give its address, or list all hosts, as in postgres://db1,db2/shop; " +
			"if this is the primary, turn default_transaction_read_only off"
	case errors.Is(err, errFormerPrimary):
		return "stop it, or make it a standby of the other; if that stays silent for a whole quarantine, the Client goes back to this one"
	case !connecting:
		return ""
	case unknownParameter(err) && says("search_path", "schema", "Schema", "options"):
		return "correct or remove the parameter; for the schema of the tables, give schema in the URL of distlock.Open, or Options.Schema to pgbackend.New"
	case unknownParameter(err):
		return "correct or remove the parameter"
	case says("legacy Common Name"):
		return "add a subjectAltName to the server's certificate, or use sslmode=verify-ca with sslrootcert in place of ca_file"
	case allAttempts(err, demandsTLS):
		return "connect with TLS: set sslmode=verify-full"
	case allAttempts(err, refusedByHBA) && connect.Config.TLSConfig == nil:
		return "if the server requires TLS, set sslmode=verify-full; otherwise let pg_hba.conf admit this address, user and database"
	case allAttempts(err, refusedByHBA):
		return "let pg_hba.conf admit this address, user and database, and reload the server's configuration"
	case allAttempts(err, func(err error) bool { return hasCode(err, "28000") }):
		return "check that the user exists and has LOGIN, and which method pg_hba.conf demands"
	case refusesTLS(err.Error()):
		return "check the port, and turn ssl on at the server; on a network that you trust, sslmode=disable connects without TLS"
	case says("invalid body length", "invalid message length", "unknown message type", "received unexpected message") && !says("TLS handshake"):
		return "check the port, since this is no PostgreSQL server"
	}
	return ""
}
