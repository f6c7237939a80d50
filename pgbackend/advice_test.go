package pgbackend

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
)

// wantAdvice checks the first error of each URL. All their passwords contain "hunter".
func wantAdvice(t *testing.T, advice map[string]string) {
	t.Helper()
	for url, says := range advice {
		c, err := distlock.Open(t.Context(), url)
		if err == nil {
			err = c.Ping(t.Context())
			c.Close()
		}
		if t.Log(err); err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: want %q, and no password", url, says)
		}
	}
}

func TestAdviceOnLogin(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	limited, limitedURL := s.newRole()
	s.exec("ALTER ROLE " + limited + " CONNECTION LIMIT 0")
	group, groupURL := s.newRole()
	s.exec("ALTER ROLE " + group + " NOLOGIN")
	wantAdvice(t, map[string]string{
		inDatabase(url, "absent"):                 "check the name of the database",
		url + "&default_transaction_read_only=on": "locks need the primary",
		limitedURL: "pool_max_conns",
		groupURL:   "LOGIN",
	})
	for _, server := range []*testbed.Server{s.server, testbed.PgBouncer(t, s.server)} {
		url := "postgres://" + role + "@" + server.Addr() + "/postgres?"
		wantAdvice(t, map[string]string{
			url:                                              "the server needs a password",
			url + "password=hunter3":                         "check the user and the password",
			url + "sslmode=require":                          "sslmode=disable",
			url + "prefx=a&password=hunter2":                 "correct or remove",
			url + "currentSchema=a&password=hunter2":         "give schema",
			url + "password=hunter2&hunter3=xy":              "%26",
			url + "password=hunter2&hunter%33=x&hunter4=y":   "%26",
			url + "password=hunter2&dbname=postgres&prefx=a": "prefx",
		})
	}

	full := &store{t, testbed.PgBouncer(t, s.server, testbed.PostgresTLS(), testbed.PostgresSettings("max_client_conn=2")), s.schema}
	wantAdvice(t, map[string]string{full.url() + "&sslmode=disable": "sslmode=verify-full"})
	for range 2 {
		must(t, client(t, full.url()).Ping(t.Context()))
	}
	wantAdvice(t, map[string]string{full.url(): "pool_max_conns"})
}

// wantAdviceOnTLS needs a server that admits the user app only with a certificate, and no user called other.
func (s *store) wantAdviceOnTLS(t *testing.T, authority string) {
	url := "postgres://app:hunter2@" + s.server.Addr() + "/postgres?"
	wantAdvice(t, map[string]string{
		url + "sslmode=verify-full":                    "as ca_file",
		url + "sslmode=verify-ca":                      "as ca_file",
		url + "server_name=other&ca_file=" + authority: "as server_name",
		url + "sslmode=disable":                        "sslmode=verify-full",
		url:                                            "as sslcert and sslkey",
		url + "user=other":                             "; let pg_hba.conf admit",
	})
}

func TestAdviceOnThePort(t *testing.T) {
	t.Parallel()
	wantAdvice(t, map[string]string{
		"postgres://app@127.0.0.1:1/shop":                                      "check the host and the port",
		"postgres:///shop?port=1&server_name=db&host=127.0.0.1," + t.TempDir(): "connection refused", // a socket has no TLS
	})
	for _, reply := range []string{"", "HTTP/1.1 400 Bad Request\r\n\r\n", "SSH-2.0-OpenSSH\r\n", "J\x00\x00\x00\x0a8.0.36\x00"} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		t.Cleanup(func() { l.Close() })
		go func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				conn.Read(make([]byte, 1024))
				io.WriteString(conn, reply)
				conn.Close()
			}
		}()
		url := "postgres://app@" + l.Addr().String() + "/shop"
		wantAdvice(t, map[string]string{url: "check the port", url + "?sslmode=require": "check the port"})
	}
}

func TestAdviceWeighsAllAttempts(t *testing.T) {
	t.Parallel()
	noEntry := &pgconn.PgError{Code: "28000", Message: "no pg_hba.conf entry"}
	for _, c := range []struct {
		withTLS, without error
		want             string
	}{
		{io.EOF, noEntry, ""},
		{io.EOF, &pgconn.PgError{Code: "08P01", Message: "SSL required"}, ""},
		{&pgconn.PgError{Code: "28000", Message: "role is not permitted to log in"}, noEntry, "has LOGIN"},
		{errors.New("server refused TLS connection"), noEntry, "let pg_hba.conf admit"},
		{noEntry, noEntry, "let pg_hba.conf admit"},
		{io.EOF, &pgconn.PgError{Code: "08P01", Message: "no such database: shop"}, "[databases]"},
	} {
		config, err := pgconn.ParseConfig("host=127.0.0.1 port=1 sslmode=prefer")
		must(t, err)
		next := c.withTLS
		config.DialFunc = func(context.Context, string, string) (_ net.Conn, err error) {
			err, next = next, c.without
			return nil, err
		}
		_, err = pgconn.ConnectConfig(t.Context(), config)
		if fix := fixFor(serverError{err: err}, false); !strings.Contains(fix, c.want) || c.want == "" && fix != "" {
			t.Errorf("%v: got %q, want %q", err, fix, c.want)
		}
	}
}

func TestParameterFollowsPassword(t *testing.T) {
	for text, want := range map[string]bool{
		`password='x' dbname=shop search_path=app`: false,
		`a=b password='x a=b'`:                     false,
		`password = x\ y a=b dbname=shop`:          true,
		`sslpassword=x password='x'a=b`:            true,
		`postgres://db/?password=x&a+b%21=c`:       true,
	} {
		config, err := pgx.ParseConfig(text)
		must(t, err)
		if got := parameterFollowsPassword(config); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

// inDatabase returns a URL of the testbed with another database.
func inDatabase(url, name string) string { return strings.Replace(url, "/postgres?", "/"+name+"?", 1) }
