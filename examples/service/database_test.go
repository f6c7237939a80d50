package main

import (
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// refusingServer returns the address of a PostgreSQL whose refusal of each login quotes the parameters.
func refusingServer(t *testing.T) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			server := pgproto3.NewBackend(conn, conn)
			if login, err := server.ReceiveStartupMessage(); err == nil {
				server.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "42704", Message: fmt.Sprint("refused ", login)})
				_ = server.Flush()
			}
			conn.Close()
		}
	}()
	return listener.Addr().String()
}

func TestPasswordIsNotLogged(t *testing.T) {
	t.Chdir(t.TempDir()) // in case a source is taken for an SQLite file
	t.Setenv("PGSSLMODE", "disable")
	host := refusingServer(t)
	var log strings.Builder
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))

	for source, want := range map[string]string{
		"postgres://HOST/shop?password=secret&secret":        "-db must",
		"postgres://HOST/shop?password=secret&secret=secret": "PGPASSWORD",
		"postgres://HOST/shop?sslpassword=secret&secret":     "-db must",
		"postgres://HOST/shop?Password=secret":               "PGPASSWORD",
		"postgres://HOST/shop?pwd=secret":                    "PGPASSWORD",
		"postgres://HOST/shop?password:secret":               "-db must",
		"postgres://HOST/shop&password=secret":               "PGPASSWORD",
		"postgres://HOST/shop password=secret":               "-db must",
		"postgres://app%3Asecret@HOST/shop":                  "PGPASSWORD",
		"postgres://app:secret/shop":                         "-db must",
		"postgres://app:secret%zz@HOST/shop":                 "-db must",
		"postgres://app:secret@secret@HOST/shop":             "-db must",
		"postgres://app:1/secret@HOST/shop":                  "-db must",
		"postgres:/HOST/shop?password=secret":                "-db must",
		"HOST/shop?password=secret":                          "-db must",
		"app:secret@HOST/shop":                               "-db must",
		"user=app password=secret secret":                    "-db must",
		"'user=app password = secret'":                       "-db must",
		"User ID=app;Pwd=secret":                             "-db must",
		"postgres://app:secret@HOST/shop":                    "refused", // this reason is safe to show
	} {
		log.Reset()
		_, err := openDatabase(t.Context(), strings.Replace(source, "HOST", host, 1))
		if got := fmt.Sprint(log.String(), err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q and no password", source, got, want)
		}
	}
}
