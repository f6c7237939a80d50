package testbed

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// StandbyName is the application_name of each [PostgresStandby], for synchronous_standby_names.
const StandbyName = "testbed_standby"

const (
	postgresUser = "postgres"            // also the name of the database, and the user in a container
	postgresHome = "/var/lib/postgresql" // in a container

	postgresFile = "conf/postgresql.conf"
	hbaFile      = "conf/pg_hba.conf"
	passwordFile = "conf/password"
)

// postgresPassword is random, because a superuser can run programs as the owner of the server.
var postgresPassword = sync.OnceValue(rand.Text)

// Postgres returns a PostgreSQL server for the test. [Own], [PostgresTLS] and [PostgresProgram] imply [Process].
func Postgres(t testing.TB, opts ...Option) *Server {
	t.Helper()
	bed := postgresBed
	if bed.cfg.options(opts).needPostgresProcess() {
		bed = processBed
	}
	return bed.serve(t, "postgres", opts, func(ctx context.Context, b *Bed, o options) (*group, error) {
		if b.name == "external" { // that provider has no PostgreSQL
			var err error
			if b, err = b.local(ctx); err != nil {
				return nil, err
			}
		}
		return b.postgres(ctx, o)
	}).servers[0]
}

// needPostgresProcess reports whether a container will not do. The signal of a fault would reach only the first of the
// server's processes there, and a client with TLS reads one of the server's files.
func (o options) needPostgresProcess() bool {
	return o.process || o.own || o.postgresTLS != noTLS || o.postgresProgram != ""
}

// PostgresStandby returns a hot standby that streams from primary through its [Server.Link]. It
// implies [Own]. The standby inherits the primary's options, except for synchronous_standby_names.
// Replication is asynchronous until the test sets that to [StandbyName] on the primary.
// The primary must be a [Process], since both need the same version.
func PostgresStandby(t testing.TB, primary *Server, opts ...Option) *Server {
	t.Helper()
	return processBed.serve(t, "postgres standby", append([]Option{Own()}, opts...), func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.postgresStandby(ctx, primary, o)
	}).servers[0]
}

// PgBouncer returns PgBouncer in transaction mode, in front of a PostgreSQL server. It implies
// [Own]. It admits 1000 clients, to all databases and as all roles that have a password.
func PgBouncer(t testing.TB, server *Server, opts ...Option) *Server {
	t.Helper()
	return processBed.serve(t, "pgbouncer", append([]Option{Own()}, opts...), func(ctx context.Context, b *Bed, o options) (*group, error) {
		return b.pgBouncer(ctx, server, o)
	}).servers[0]
}

// Postgres starts a PostgreSQL server. It is a local process with every provider.
func (b *Bed) Postgres(ctx context.Context, opts ...Option) (*Server, error) {
	local, err := b.local(ctx)
	if err != nil {
		return nil, err
	}
	g, err := local.postgres(ctx, b.options(opts))
	if err != nil {
		return nil, err
	}
	return g.servers[0], nil
}

// PostgresStandby starts a [PostgresStandby] of a server of [Bed.Postgres].
func (b *Bed) PostgresStandby(ctx context.Context, primary *Server) (*Server, error) {
	o := b.options(nil)
	o.durable = primary.spec.durable
	g, err := primary.bed.postgresStandby(ctx, primary, o)
	if err != nil {
		return nil, err
	}
	return g.servers[0], nil
}

// PostgresURL returns the URL with which the superuser logs in to PostgreSQL or PgBouncer. With
// [PostgresTLS], it makes the client verify the certificate. For other servers it is "".
func (s *Server) PostgresURL() string {
	if s.kind != kindPostgres && s.kind != kindPgBouncer {
		return ""
	}
	params := url.Values{"sslmode": {"disable"}}
	if s.tls != noTLS {
		dir := filepath.Join(s.bed.slot.dir, s.spec.name)
		params = url.Values{"sslmode": {"verify-full"}, "sslrootcert": {dir + "/" + authorityFile}}
	}
	return fmt.Sprintf("postgres://%s:%s@%s/%[1]s?%[4]s", postgresUser, postgresPassword(), s.addr, params.Encode())
}

func (b *Bed) postgres(ctx context.Context, o options) (*group, error) {
	return b.start(ctx, 1, func(ports []int) ([]*Server, []io.Closer, error) {
		s := b.postgresServer(ports[0], o)
		s.spec.setup = func(dir string) []string {
			return []string{
				"initdb", "-D", dir + "/data", "-U", postgresUser, "--pwfile", dir + "/" + passwordFile,
				"-A", "scram-sha-256", "-E", "UTF8", "--locale=C", "--no-sync",
			}
		}
		return []*Server{s}, nil, nil
	})
}

func (b *Bed) postgresStandby(ctx context.Context, primary *Server, o options) (*group, error) {
	if primary.kind != kindPostgres {
		return nil, fmt.Errorf("testbed: a standby needs a PostgreSQL server, not %s", primary.kind)
	}
	if _, ok := primary.inst.(*postgresProcess); !ok {
		return nil, errors.New("testbed: a standby needs a primary with the option testbed.Own() or testbed.Process()")
	}
	// A standby refuses to start with lower limits than its primary.
	o.postgresSettings = slices.Concat(primary.spec.settings, o.postgresSettings)
	o.postgresProgram = primary.spec.program
	o.postgresTLS = max(o.postgresTLS, primary.tls)
	g, err := b.start(ctx, 1, func(ports []int) ([]*Server, []io.Closer, error) {
		link, err := faultproxy.New(primary.addr)
		if err != nil {
			return nil, nil, err
		}
		s := b.postgresServer(ports[0], o)
		s.streamFrom(link)
		return []*Server{s}, []io.Closer{link}, nil
	})
	if err != nil {
		return nil, err
	}
	if err := g.servers[0].waitStreaming(ctx); err != nil {
		return nil, errors.Join(err, g.close())
	}
	return g, nil
}

// streamFrom makes s a standby of the server behind link, when it next starts without data.
func (s *Server) streamFrom(link *faultproxy.Proxy) {
	s.link = link
	s.spec.setup = func(dir string) []string {
		return []string{"pg_basebackup", "-D", dir + "/data", "-d", toolURL(link.Target()), "-w", "-c", "fast", "-X", "fetch", "--no-sync"}
	}
	s.spec.afterSetup = map[string]string{
		"standby.signal": "",
		// After a promotion, the server would otherwise wait for a standby at each commit.
		"postgresql.auto.conf": settingLines(
			"synchronous_standby_names=",
			"primary_conninfo="+toolURL(link.Addr())+"?application_name="+StandbyName+"&password="+postgresPassword(),
		),
	}
}

func (s *Server) waitStreaming(ctx context.Context) error {
	return poll(ctx, "the standby to stream", func() error {
		return s.confirm(ctx, "SELECT status = 'streaming' FROM pg_stat_wal_receiver")
	})
}

// Follow kills a PostgreSQL server, deletes its data, and starts it at the same address as a [PostgresStandby] of
// primary, with a new [Server.Link]. So a former primary can rejoin after a promotion.
func (s *Server) Follow(t testing.TB, primary *Server) {
	t.Helper()
	try(t, func(ctx context.Context) error { return s.Fault().Follow(ctx, primary) })
}

// Follow is [Server.Follow].
func (f Fault) Follow(ctx context.Context, primary *Server) error {
	return f.do(ctx, "follow", func(ctx context.Context) error {
		if f.s.kind != kindPostgres || primary.kind != kindPostgres {
			return errors.New("both servers must be PostgreSQL")
		}
		link, err := faultproxy.New(primary.addr)
		if err != nil {
			return err
		}
		p := f.s.inst.(*postgresProcess)
		p.links = append(p.links, link)
		f.s.streamFrom(link)
		if err := f.Restart(ctx, false); err != nil {
			return err
		}
		return f.s.waitStreaming(ctx)
	})
}

// postgresServer puts the settings in a file: on the command line, they would override ALTER SYSTEM.
func (b *Bed) postgresServer(port int, o options) *Server {
	s := &spec{
		kind:     kindPostgres,
		name:     fmt.Sprintf("postgres-%d", b.serial()),
		port:     port,
		program:  o.postgresProgram,
		settings: o.postgresSettings,
		durable:  o.durable,
		args: func(dir string) []string {
			return []string{"-D", dir + "/data", "-c", "config_file=" + dir + "/" + postgresFile}
		},
	}
	s.files = func(dir string) map[string]string {
		settings := []string{
			"listen_addresses=" + s.listenHost(), "port=" + strconv.Itoa(port), "unix_socket_directories=",
			"hba_file=" + dir + "/" + hbaFile, "password_encryption=scram-sha-256",
			"dynamic_shared_memory_type=mmap", // the default leaves files in /dev/shm after SIGKILL
		}
		connection := "host"
		if o.postgresTLS != noTLS {
			connection = "hostssl"
			settings = append(settings, "ssl=on", "ssl_cert_file="+dir+"/"+certificateFile, "ssl_key_file="+dir+"/"+keyFile)
		}
		files := o.postgresTLS.files()
		files[postgresFile] = settingLines(append(settings, o.postgresSettings...)...)
		files[hbaFile] = fmt.Sprintf("%s all,replication all all scram-sha-256\n", connection) // a published port changes the client's address
		files[passwordFile] = postgresPassword()
		return files
	}
	return &Server{kind: kindPostgres, addr: loopback(port), spec: s, tls: o.postgresTLS, ready: o.postgresTLS.postgresReady}
}

// settingLines quotes settings of the form name=value for postgresql.conf.
func settingLines(settings ...string) string {
	var lines strings.Builder
	escape := strings.NewReplacer(`'`, `''`, `\`, `\\`)
	for _, setting := range settings {
		name, value, _ := strings.Cut(setting, "=")
		fmt.Fprintf(&lines, "%s = '%s'\n", name, escape.Replace(value))
	}
	return lines.String()
}

func (b *Bed) pgBouncer(ctx context.Context, server *Server, o options) (*group, error) {
	if server.kind != kindPostgres {
		return nil, fmt.Errorf("testbed: PgBouncer needs a PostgreSQL server, not %s", server.kind)
	}
	return b.start(ctx, 1, func(ports []int) ([]*Server, []io.Closer, error) {
		const configFile, usersFile = "conf/pgbouncer.ini", "conf/users.txt"
		s := &spec{
			kind:    kindPgBouncer,
			name:    fmt.Sprintf("pgbouncer-%d", b.serial()),
			port:    ports[0],
			program: o.postgresProgram,
			args:    func(dir string) []string { return []string{dir + "/" + configFile} },
			files: func(dir string) map[string]string {
				lines := []string{
					"[databases]",
					fmt.Sprintf("* = host=127.0.0.1 port=%d auth_user=%s", server.spec.port, postgresUser),
					"[pgbouncer]",
					"listen_addr=127.0.0.1", "listen_port=" + strconv.Itoa(ports[0]), "unix_socket_dir=",
					"auth_type=scram-sha-256", "auth_file=" + dir + "/" + usersFile,
					"pool_mode=transaction", "max_client_conn=1000",
				}
				if server.tls != noTLS {
					lines = append(lines, "server_tls_sslmode=require")
				}
				if o.postgresTLS != noTLS {
					lines = append(lines, "client_tls_sslmode=require",
						"client_tls_cert_file="+dir+"/"+certificateFile, "client_tls_key_file="+dir+"/"+keyFile)
				}
				files := o.postgresTLS.files()
				files[configFile] = strings.Join(append(lines, o.postgresSettings...), "\n") + "\n"
				files[usersFile] = fmt.Sprintf("%q %q\n", postgresUser, postgresPassword())
				return files
			},
		}
		return []*Server{{kind: kindPgBouncer, addr: loopback(ports[0]), spec: s, tls: o.postgresTLS, ready: o.postgresTLS.postgresReady}}, nil, nil
	})
}

// postgresReady returns nil if the server asks for a password. During startup, recovery and
// shutdown, it sends an error instead.
func (m tlsMode) postgresReady(ctx context.Context, addr string) error {
	const sslRequest, protocol3 = "\x04\xd2\x16\x2f", "\x00\x03\x00\x00"
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	conn := c
	if m != noTLS {
		if err := askPostgres(c, sslRequest, 'S'); err != nil {
			return err
		}
		conn = tls.Client(c, m.clientConfig())
	}
	return askPostgres(conn, protocol3+"user\x00"+postgresUser+"\x00\x00", 'R')
}

// askPostgres sends a startup message, and checks the first byte of the reply.
func askPostgres(conn net.Conn, message string, want byte) error {
	if _, err := conn.Write(append(binary.BigEndian.AppendUint32(nil, uint32(4+len(message))), message...)); err != nil {
		return err
	}
	reply := make([]byte, 512)
	n, err := io.ReadAtLeast(conn, reply, 1)
	if err == nil && reply[0] != want {
		return fmt.Errorf("the server replied %q", reply[:n])
	}
	return err
}

// toolURL has no password, since all users can see a command line. The tools get it from postgresEnv.
func toolURL(addr string) string {
	return fmt.Sprintf("postgres://%s@%s/%[1]s", postgresUser, addr)
}
