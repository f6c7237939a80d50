package pgbackend

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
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
	o := Options{Prefix: c.Prefix, Schema: params["schema"]}
	delete(params, "schema")
	if strings.Contains(c.URL, "pool_max_conns=") { // pgx's default grows with the cores
		o.MaxConns = config.MaxConns
	}
	switch {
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

// requireTLS makes conn use config for all hosts, and verify their certificates, whatever its sslmode is.
func requireTLS(conn *pgx.ConnConfig, config *tls.Config) {
	replace := func(old *tls.Config, host string) *tls.Config {
		c := config.Clone()
		c.ServerName, c.NextProtos = cmp.Or(c.ServerName, host), old.NextProtos
		if c.RootCAs = cmp.Or(c.RootCAs, old.RootCAs); c.Certificates == nil { // from sslrootcert and sslcert
			c.Certificates, c.GetClientCertificate = old.Certificates, old.GetClientCertificate
		}
		return c
	}
	var secure []*pgconn.FallbackConfig
	for _, f := range conn.Fallbacks {
		if f.TLSConfig != nil {
			secure = append(secure, &pgconn.FallbackConfig{Host: f.Host, Port: f.Port, TLSConfig: replace(f.TLSConfig, f.Host)})
		}
	}
	conn.TLSConfig, conn.Fallbacks = replace(conn.TLSConfig, conn.Host), secure
}
