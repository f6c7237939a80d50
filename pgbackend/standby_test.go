package pgbackend

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/test/backendtest"
	"example.com/distlock/internal/test/tier"
)

func (s *store) lead(url string) *backendtest.Candidate {
	return backendtest.Lead(s.t, newName(), func(opts ...distlock.Option) (*distlock.Client, error) {
		return distlock.Open(s.t.Context(), url, opts...)
	})
}

func TestLeadOutlastsEmptyServer(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	database := newName()
	s.exec("CREATE DATABASE " + database)
	noTables, noDatabase := s.lead(url), s.lead(inDatabase(s.server.PostgresURL(), database))
	advises := func(c *backendtest.Candidate, advice string) {
		t.Helper()
		for err := c.KeepsTrying(); !strings.Contains(err.Error(), advice); err = c.KeepsTrying() {
			if t.Log(err); !strings.Contains(err.Error(), "longest TTL") {
				t.Fatalf("the error does not say %q", advice)
			}
		}
	}
	s.exec("DROP DATABASE " + database + " WITH (FORCE)")
	s.exec("DROP TABLE public.distlock_locks, public.distlock_buckets, public.distlock_marks")
	advises(noTables, "longest TTL")
	if s.exec("SELECT FROM pg_tables WHERE schemaname = $1", s.schema) > 0 {
		t.Error("the Client has created the tables again, although former holders may still work")
	}
	s.exec(createSQL) // a restore grants the rights last
	advises(noTables, "GRANT")
	s.exec(grantSQL + " TO " + role)
	noTables.Leads()
	advises(noDatabase, "longest TTL")
}

func TestLeadOutlastsLatePassword(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	config, err := pgxpool.ParseConfig(url)
	must(t, err)
	delete(config.ConnConfig.RuntimeParams, "schema")
	open := func(opts ...distlock.Option) (*distlock.Client, error) {
		return New(config, &Options{Schema: s.schema}, opts...)
	}
	fixedURL, fixedConfig := s.lead(url), backendtest.Lead(t, "fixed", open)
	var arrived atomic.Bool
	config.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		if arrived.Load() {
			c.Password = "new"
		}
		return nil
	}
	hooked := backendtest.Lead(t, "hooked", open)
	s.exec("ALTER ROLE " + role + " PASSWORD 'new'")
	s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = $1", role)
	want(t, "with a hook", hooked.KeepsTrying(), driver.ErrLogin)
	arrived.Store(true)
	hooked.Leads()
	want(t, "with a fixed URL", fixedURL.Returns(), driver.ErrLogin)
	want(t, "with a fixed config", fixedConfig.Returns(), driver.ErrLogin)
}

func TestCertificateMayChange(t *testing.T) {
	refusals := []error{
		&pgconn.PgError{Code: "28000", Message: "certificate authentication failed"},
		x509.UnknownAuthorityError{},
		&pgconn.PgError{Code: "28P01", Message: "password authentication failed"},
	}
	for name, tt := range map[string]struct {
		config *tls.Config
		want   [3]bool
	}{
		"no TLS":   {},
		"fixed":    {config: &tls.Config{Certificates: make([]tls.Certificate, 1)}},
		"sslcert":  {new(tls.Config), [3]bool{true}},
		"callback": {&tls.Config{VerifyConnection: func(tls.ConnectionState) error { return nil }}, [3]bool{true, true}},
	} {
		for i, err := range refusals {
			if got := certificateMayChange(tt.config, err); got != tt.want[i] {
				t.Errorf("%s: %t for %v", name, got, err)
			}
		}
	}
}
