//go:build compat

package compat

import (
	"context"
	"crypto/rand"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/pgbackend"
)

// testYoungPostgres checks that the release keeps the pause of a server without a record, but only once a remote Client
// has begun it. An upgrade begins none. The quarantine is so long that the server stays young.
func testYoungPostgres(t *testing.T, released, current version) {
	server := testbed.Postgres(t).PostgresURL()
	conn, err := pgx.Connect(t.Context(), server)
	must(t, err)
	defer conn.Close(t.Context())
	newSchema := func() (schema, url string) {
		schema = "young" + strings.ToLower(rand.Text())
		_, err := conn.Exec(t.Context(), "CREATE SCHEMA "+schema)
		must(t, err)
		return schema, server + "&quarantine=1000h&schema=" + schema
	}

	schema, url := newSchema()
	if current.paused(t, url) || released.paused(t, url) {
		t.Fatal("a Client on loopback has begun a pause")
	}
	if err := lockRemotely(t, server, schema); quarantine.In(err) == nil {
		t.Fatalf("a remote Client: got %v, want a quarantine", err)
	}
	if !released.paused(t, url) {
		t.Fatalf("version %s ignores the pause of a new server", released.name)
	}

	schema, url = newSchema()
	released.open(t, url).ask("lock %q", "held")
	must(t, lockRemotely(t, server, schema))
}

// lockRemotely asks for a free lock with a Client of the working tree, which believes that its server is on another machine.
func lockRemotely(t *testing.T, server, schema string) error {
	config, err := pgxpool.ParseConfig(faultproxy.Remote(server))
	must(t, err)
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, faultproxy.Local(address))
	}
	c, err := pgbackend.New(config, &pgbackend.Options{Schema: schema, Quarantine: 1000 * time.Hour})
	must(t, err)
	defer c.Close()
	eventually(t, "the server answers", func() bool {
		_, err = c.TryLock(t.Context(), testbed.Name(t))
		return err == nil || quarantine.In(err) != nil
	})
	return err
}
