package pgbackend

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestInvalidURL(t *testing.T) {
	for params, says := range map[string]string{
		"sslmode=maybe":                       "sslmode",
		"password=hunter2&connect_timeout=x":  "connect_timeout",
		"pool_health_check_period=0":          "more than 0",
		"pool_max_conns=1":                    "at least 2",
		"allow_publication=perhaps":           "true or false",
		"schema=":                             "schema must be",
		"quarantine=":                         "quarantine must be a time",
		"quarantine=-1s":                      "quarantine must be a time",
		"quarantine=1ms":                      "the URL's quarantine is 1ms",
		"ttl=10ms":                            "at least 100ms",
		"sslmode=disable&server_name=db":      "need TLS",
		"schema=" + strings.Repeat("s", 64):   "63 bytes",
		"prefix=" + strings.Repeat("p", 257):  "256 bytes",
		"sslmode=require?prefix=second-query": "wrong place",
	} {
		_, err := distlock.Open(t.Context(), "postgres://app:hunter2@127.0.0.1:1/shop?"+params)
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.40s: %v, want ErrInvalid and %q", params, err, says)
		}
	}
}

func TestServerDownIsUnavailable(t *testing.T) {
	want(t, "Ping", client(t, "postgres://app@127.0.0.1:1/shop").Ping(t.Context()), distlock.ErrUnavailable)
}

func TestRefusedConnection(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, _ := s.newRole()
	for _, server := range []*testbed.Server{s.server, testbed.PgBouncer(t, s.server)} {
		for url, says := range map[string]string{
			role + ":hunter3@H/postgres":                 "authentication failed",
			"nobody:hunter2@H/postgres":                  "",
			role + ":hunter2@H/absent":                   "absent",
			role + ":hunter2@H/postgres?prefx=billing":   "prefx",
			role + ":hunter2@H/postgres?sslmode=require": "refused TLS",
		} {
			if server != s.server && says == "absent" { // PgBouncer says only that it cannot log in
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			_, err := client(t, "postgresql://"+strings.Replace(url, "H", server.Addr(), 1)).Lock(ctx, "x")
			if cancel(); !task.IsPermanent(err) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter") ||
				says != "refused TLS" && strings.Contains(err.Error(), "TLS") {
				t.Errorf("%s at %s: %v, want a permanent error with %q", url, server.Addr(), err, says)
			}
		}
	}
}

// pgx tries each host with and without TLS. A failure that may pass must not be hidden by the next attempt's.
func TestFullServerIsNoRefusal(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("ALTER ROLE " + role + " CONNECTION LIMIT 0")
	for _, mode := range []string{"allow", "prefer"} {
		want(t, mode, client(t, url+"&sslmode="+mode).Ping(t.Context()), distlock.ErrUnavailable)
	}
}

func TestPasswordRotation(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	file := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(file, []byte("hunter2\n"), 0o600))
	c := client(t, strings.Replace(url, ":hunter2", "", 1)+"&password_file="+file)
	must(t, cycle(t.Context(), c))

	s.exec("ALTER ROLE " + role + " PASSWORD 'hunter3'")
	s.exec("SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = $1", role)
	eventually(t, "the login is refused", func() bool { return errors.Is(c.Ping(t.Context()), driver.ErrLogin) })
	must(t, os.WriteFile(file, []byte("hunter3\n"), 0o600))
	must(t, cycle(t.Context(), c))
}

func TestTLS(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := testbed.Postgres(t, testbed.Own(), testbed.PostgresTLS())
	base, _, _ := strings.Cut(server.PostgresURL(), "?")
	for _, url := range []string{server.PostgresURL(), base, base + "?" + server.TLSParams(t, "").Encode(), server.PostgresURL() + "&server_name=127.0.0.1"} {
		must(t, cycle(t.Context(), client(t, url)))
	}
	for _, url := range []string{base + "?sslmode=require&server_name=127.0.0.1", base + "?server_name=other&" + server.TLSParams(t, "").Encode()} {
		if err := cycle(t.Context(), client(t, url)); !task.IsPermanent(err) || !strings.Contains(err.Error(), "certificate") {
			t.Errorf("got %v, want a permanent error about the certificate", err)
		}
	}

	// The parameters of distlock and of pgx can be mixed.
	authority, s := server.TLSParams(t, "").Get("ca_file"), &store{t, server, "public"}
	text, err := os.ReadFile(authority)
	must(t, err)
	s.exec("SELECT lo_from_bytea(1, $1)", text)
	s.exec("SELECT lo_export(1, 'clients.pem')") // into the server's folder
	s.exec("ALTER SYSTEM SET ssl_ca_file = 'clients.pem'")
	s.exec("SELECT lo_from_bytea(2, $1)", []byte("hostssl all postgres all scram-sha-256\nhostssl all app all cert\n"))
	s.exec("SELECT lo_export(2, current_setting('hba_file'))")
	server.Restart(t, true)
	s.wantAdviceOnTLS(t, authority)
	file, cert := filepath.Join(t.TempDir(), "client.pem"), server.UserTLSConfig("app").Certificates[0]
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	must(t, err)
	must(t, os.WriteFile(file, append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Certificate[0]}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	for i, params := range []string{"cert_file=" + file, "sslcert=" + file + "&sslkey=" + file} {
		must(t, cycle(t.Context(), client(t, base+"?ca_file="+authority+"&"+params)))
		if s.exec("SELECT FROM pg_stat_ssl WHERE client_dn = '/CN=app'") != i+1 {
			t.Errorf("%s: the server has seen no certificate", params)
		}
	}

	// By default, pgx falls back to a connection without TLS.
	plain, _, _ := strings.Cut(newStore(t).url(), "?")
	if err := cycle(t.Context(), client(t, plain+"?server_name=localhost")); !task.IsPermanent(err) {
		t.Errorf("on a server without TLS: %v", err)
	}
}

func TestNewKeepsTheHooksOfAPool(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	config, err := pgxpool.ParseConfig(s.server.PostgresURL() + "&pool_max_conns=1&default_query_exec_mode=exec")
	must(t, err)
	var connected atomic.Bool
	config.AfterConnect = func(context.Context, *pgx.Conn) error { connected.Store(true); return nil }
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		return true, conn.PgConn().Exec(ctx, "DISCARD ALL").Close() // also the prepared statements
	}

	c, err := New(config, &Options{Schema: s.schema})
	must(t, err)
	defer c.Close()
	for range 20 {
		must(t, cycle(t.Context(), c))
	}
	_, err = c.TryLock(t.Context(), "x")
	must(t, err)
	_, err = client(t, s.url()).TryLock(t.Context(), "x")
	want(t, "TryLock by URL", err, distlock.ErrHeld)
	if !connected.Load() || config.MaxConns != 1 {
		t.Errorf("the hook has run: %t; the caller's MaxConns is %d", connected.Load(), config.MaxConns)
	}
	_, err = New(nil, nil)
	want(t, "New(nil)", err, distlock.ErrInvalid)
}

// pgx cannot make a pool from such a config, which lacks the parsed settings.
func TestNewRefusesAConfigOfNew2(t *testing.T) {
	pool, err := pgxpool.New2(t.Context(), "postgres://app@127.0.0.1:1/db", pgxpool.Options{})
	must(t, err)
	defer pool.Close()
	_, err = New(pool.Config(), nil)
	want(t, "New", err, distlock.ErrInvalid)
}
