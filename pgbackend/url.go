package pgbackend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/driver"
)

func init() {
	distlock.Register("postgres", open)
	distlock.Register("postgresql", open)
}

func open(_ context.Context, c driver.Config) (driver.Driver, error) {
	b, err := fromURL(c)
	if err != nil {
		return nil, fmt.Errorf("%w: server URL: %w", distlock.ErrInvalid, err)
	}
	return b, nil
}

func fromURL(c driver.Config) (*backend, error) {
	config, err := parseConfig(c.URL)
	if err != nil {
		return nil, err
	}
	params := config.ConnConfig.RuntimeParams // those that pgx does not know, and would send to the server
	schema, hasSchema := params["schema"]
	allow, notBool := strconv.ParseBool(cmp.Or(params["allow_publication"], "false"))
	length, hasLength := params["quarantine"] // distlock.Open has turned the other forms of a time into Go's
	quarantine, notTime := time.ParseDuration(length)
	for _, name := range []string{"schema", "allow_publication", "quarantine"} {
		delete(params, name)
	}
	o := Options{Prefix: c.Prefix, Schema: schema, AllowPublication: allow, Quarantine: quarantine, NoQuarantine: hasLength && quarantine == 0}
	if strings.Contains(c.URL, "pool_max_conns=") { // pgx's default grows with the cores
		o.MaxConns = config.MaxConns
	}
	switch {
	case hasSchema && (schema == "" || schema[0] == '"'): // a slip that would choose other locks
		return nil, errors.New("schema must be a name, without quotes")
	case notBool != nil:
		return nil, errors.New("allow_publication must be true or false")
	case hasLength && (notTime != nil || quarantine < 0):
		return nil, errors.New("quarantine must be a time such as 30s or 5m, or 0 for none")
	case c.TLS != nil && config.ConnConfig.TLSConfig == nil:
		return nil, errors.New("ca_file, cert_file and server_name need TLS; remove them, or use sslmode=verify-full and no unix socket")
	}
	if conn := config.ConnConfig; c.TLS != nil {
		conn.Fallbacks = slices.DeleteFunc(conn.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	}
	config.ConnConfig.DialFunc = c.Dial
	config.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
		if c.Password != nil {
			conn.Password = c.Password()
		}
		if c.TLS != nil {
			requireTLS(conn, c.TLS())
		}
		return nil
	}
	return newBackend(config, settings{Options: o, ambiguousURL: isAmbiguous(c.URL)})
}

var errEscape = errors.New("invalid; write each parameter as name=value, and in a password or value, " +
	"write % & = / ? @ and a space as %25 %26 %3D %2F %3F %40 and %20")

// parseConfig is pgxpool.ParseConfig, but keeps a password out of errors even if it is not escaped.
func parseConfig(url string) (*pgxpool.Config, error) {
	config, err := pgxpool.ParseConfig(url)
	if e, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		e.ConnString = "postgres://..."
		if strings.Contains(e.Error(), "failed to parse as URL") { // pgx quotes the part that is invalid
			return nil, errEscape
		}
	}
	return config, err
}

// takeAtSign lists the parameters in whose values an @ is usual: names, and paths.
var takeAtSign = []string{"user", "password", "application_name", "host", "passfile", "servicefile", "sslcert", "sslkey", "sslrootcert"}

// isAmbiguous reports whether the host and the database in url may be parts of a password. One such as 1/a?b=c turns the
// real host into a part of a parameter. But the URL may also be right, so it cannot be refused.
func isAmbiguous(url string) bool {
	_, query, _ := strings.Cut(url, "?")
	return slices.ContainsFunc(strings.Split(query, "&"), func(pair string) bool {
		name, value, _ := strings.Cut(pair, "=")
		return strings.Contains(value, "@") && !slices.Contains(takeAtSign, name)
	})
}

// requireTLS makes conn verify all hosts with config, whatever its sslmode is. It changes pgx's configurations in
// place, since pgx finds the sslcert of each by its pointer.
func requireTLS(conn *pgx.ConnConfig, config *tls.Config) {
	apply := func(c *tls.Config, host string) {
		c.InsecureSkipVerify, c.VerifyPeerCertificate = false, nil
		c.ServerName, c.RootCAs = cmp.Or(config.ServerName, host), cmp.Or(config.RootCAs, c.RootCAs)
		if config.Certificates != nil {
			c.Certificates = config.Certificates
		}
	}
	apply(conn.TLSConfig, conn.Host)
	for _, f := range conn.Fallbacks {
		apply(f.TLSConfig, f.Host)
	}
}
