package pgbackend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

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
	config, err := pgxpool.ParseConfig(c.URL)
	if e, ok := errors.AsType[*pgconn.ParseConfigError](err); ok {
		e.ConnString = "postgres://..." // pgx cannot always tell where the password is
	}
	if err != nil {
		return nil, err
	}
	params := config.ConnConfig.RuntimeParams // those that pgx does not know, and would send to the server
	schema, hasSchema := params["schema"]
	delete(params, "schema")
	o := Options{Prefix: c.Prefix, Schema: schema}
	if strings.Contains(c.URL, "pool_max_conns=") { // pgx's default grows with the cores
		o.MaxConns = config.MaxConns
	}
	switch {
	case hasSchema && (schema == "" || schema[0] == '"'): // a slip that would choose other locks
		return nil, errors.New("schema must be a name, without quotes")
	case params["quarantine"] != "":
		return nil, errors.New("PostgreSQL has no quarantine; a failover is safe only with a synchronous standby")
	case c.TLS != nil && config.ConnConfig.TLSConfig == nil:
		return nil, errors.New("ca_file, cert_file and server_name need TLS; use sslmode=verify-full, and no unix socket")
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
	return newBackend(config, o)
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
	conn.Fallbacks = slices.DeleteFunc(conn.Fallbacks, func(f *pgconn.FallbackConfig) bool { return f.TLSConfig == nil })
	for _, f := range conn.Fallbacks {
		apply(f.TLSConfig, f.Host)
	}
}
