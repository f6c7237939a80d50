package pgbackend

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
)

// Options configure New. The zero value and nil mean the defaults.
type Options struct {
	// Prefix separates the users of the same tables. Clients exclude each other only if they use the same
	// prefix, schema and database. It may have up to 256 bytes. Default: "distlock".
	Prefix string

	// Schema is the schema of the tables, without quotes. The search_path does not count, since two roles could
	// then find different tables. If Schema is empty and the config's search_path suggests another schema, the
	// Client logs a warning. Default: "public".
	Schema string

	// MaxConns limits the connections of the Client to each host, of which one is kept free for renewals.
	// It must be at least 2. Default: 4.
	MaxConns int32

	// AllowPublication lets the Client create its tables even if a publication for logical replication will cover
	// them. Set it only if all subscribers have the tables or need none, since the others stop replicating. Tables
	// that exist are used either way. Default: false.
	AllowPublication bool
}

// settings are the Options, and what New or a URL adds to them.
type settings struct {
	Options
	loginHook    bool // the program supplies the credentials of each connection
	ambiguousURL bool // see isAmbiguous
}

// New returns a [distlock.Client] that keeps its locks in the database of config. New sends no request. Before the
// first lock, the Client creates its tables if they are missing. Create one Client and share it.
//
// The Client opens a small pool of its own, so that the program's queries cannot hold up its renewals. To give
// it the settings and hooks of your pool, pass pool.Config(), unless the pool is from pgxpool.New2. Closing the Client
// closes its connections.
//
// If an argument is invalid, the error matches distlock.ErrInvalid.
func New(config *pgxpool.Config, o *Options, opts ...distlock.Option) (*distlock.Client, error) {
	if config == nil || config.ConnConfig == nil {
		return nil, fmt.Errorf("%w: pgbackend: config must come from pgxpool.ParseConfig or Pool.Config", distlock.ErrInvalid)
	}
	if config.New2Options != nil {
		return nil, fmt.Errorf("%w: pgbackend: pgx cannot reuse the config of a pool from New2: use pgxpool.ParseConfig or distlock.Open", distlock.ErrInvalid)
	}
	loginHook := config.BeforeConnect != nil || config.ConnConfig.OAuthTokenProvider != nil
	b, err := newBackend(config, settings{Options: *cmp.Or(o, &Options{}), loginHook: loginHook})
	if err != nil {
		return nil, fmt.Errorf("%w: pgbackend: %w", distlock.ErrInvalid, err)
	}
	client, err := distlock.New(b, opts...)
	if err != nil {
		b.db.close()
	}
	return client, err
}

func newBackend(config *pgxpool.Config, o settings) (*backend, error) {
	hasSchema := o.Schema != ""
	o.Prefix, o.Schema, o.MaxConns = cmp.Or(o.Prefix, "distlock"), cmp.Or(o.Schema, "public"), cmp.Or(o.MaxConns, 4)
	switch {
	case len(o.Prefix) > 256:
		return nil, fmt.Errorf("the prefix must have at most 256 bytes, got %d", len(o.Prefix))
	case len(o.Schema) > 63 || strings.Contains(o.Schema, "\x00"): // PostgreSQL would shorten it
		return nil, errors.New("the schema must have at most 63 bytes, and no NUL")
	case o.MaxConns < 2:
		return nil, fmt.Errorf("the pool needs at least 2 connections, got %d", o.MaxConns)
	case config.HealthCheckPeriod <= 0:
		return nil, errors.New("pool_health_check_period must be more than 0")
	}
	db, err := newDatabase(config.Copy(), o)
	if err != nil {
		return nil, err
	}
	b := &backend{db: db, prefix: []byte(o.Prefix), warn: func(error) {}, loginHook: o.loginHook, allowPublication: o.AllowPublication}
	if !hasSchema && suggestsSchema(config.ConnConfig.RuntimeParams) {
		b.configWarning = errSearchPath
	}
	return b, nil
}
