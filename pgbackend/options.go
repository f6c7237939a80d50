package pgbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/internal/core/quarantine"
)

// Options configure New. The zero value and nil mean the defaults.
type Options struct {
	// Prefix separates the users of the same tables. Clients exclude each other only if they use the same
	// prefix, schema and database. It may have up to 256 bytes. Default: "distlock".
	Prefix string

	// Schema is the schema of the tables, without quotes. The search_path does not count, since two roles could
	// then find different tables. Schema is required if the search_path of the config or the role
	// begins with another schema than public. Default: "public".
	Schema string

	// MaxConns limits the connections of the Client to each host, of which one is kept free for renewals.
	// It must be at least 2. Default: 4.
	MaxConns int32

	// AllowPublication lets the Client create its tables even if a publication for logical replication will cover
	// them. Set it only if all subscribers have the tables or need none, since the others stop replicating. Tables
	// that exist are used either way. Default: false.
	AllowPublication bool

	// Quarantine keeps a lock exclusive when a standby that lacks it is promoted. That server grants no lock for this
	// time, counted from when a client notices the promotion. And no holder goes on for longer without reaching the
	// server, whatever its TTL. Meanwhile Lock waits, and TryLock returns an error that matches distlock.ErrUnavailable.
	//
	// A new server may be one that has lost its data, so it grants no lock until it has run for this time, except on
	// loopback or a Unix socket. A server that hides its timeline is refused, unless it is Amazon Aurora.
	//
	// Choose a longer one if locks must outlast longer outages. Make it 20 s longer than the TTL, and give it to all
	// clients of the prefix. Default: 30 s, but a pause of 50 s after a promotion.
	Quarantine time.Duration

	// NoQuarantine chooses availability instead, as quarantine=0 does in a URL. No call pauses, and the Client does not
	// compare its hosts or need their timelines. A failover is then safe only with a synchronous standby, and a server that
	// comes back empty grants held locks at once. Default: false.
	NoQuarantine bool
}

// settings are the Options, and what New or a URL adds to them.
type settings struct {
	Options
	loginHook    bool // the program supplies the credentials of each connection
	ambiguousURL bool // see isAmbiguous
	quarantine   quarantine.Policy
}

// New returns a [distlock.Client] that keeps its locks in the database of config. New sends no request. Before the
// first lock, the Client creates its tables if they are missing. Create one Client and share it.
//
// The Client opens a small pool of its own, so that the program's queries cannot hold up its renewals. To give
// it the settings and hooks of your pool, pass pool.Config(), unless the pool is from pgxpool.New2. It connects only to a
// host that accepts writes, whatever target_session_attrs says. Closing the Client closes its connections, and can take
// a second to delete expired rows.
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

func newBackend(config *pgxpool.Config, o settings) (_ *backend, err error) {
	o.Prefix, o.MaxConns = cmp.Or(o.Prefix, "distlock"), cmp.Or(o.MaxConns, 4)
	switch o.quarantine, err = quarantine.New(o.Quarantine, o.NoQuarantine, new(backend).Capabilities()); {
	case err != nil:
		return nil, err
	case o.Schema == "" && suggestsSchema(searchPath(config.ConnConfig.RuntimeParams)): // a pooler may hide it from Check
		return nil, errSearchPath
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
	b.closing, b.beginClose = context.WithCancel(db.open)
	return b, nil
}
