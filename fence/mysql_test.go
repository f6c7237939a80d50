//go:build unix

package fence_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"database/sql/driver"
	"errors"
	"flag"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"

	"example.com/distlock/fence"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

var mysqld = flag.String("mysqld", "", "absolute `path` of the server for TestMySQL. Default: the installed mariadbd or mysqld")

func TestMySQL(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := mysqlOrMariaDB(t)
	tests := map[string]func(*testing.T){
		"spoiled replies": func(t *testing.T) {
			s, source := server.store(t, "")
			spoiledReplies(t, s, source, mysqlReplies)
		},
		"wrong fence": func(t *testing.T) {
			for _, params := range []string{"", "interpolateParams=true"} {
				_, source := server.store(t, params)
				for _, name := range []string{"n", "\x00"} {
					wantError(t, sqlClient{open(t, "mysql", source), newSQL}.Do(t.Context(), "", name, token(1), nothing), "use fence.MySQL")
				}
			}
		},
		"documented column": func(t *testing.T) {
			_, source := server.store(t, "clientFoundRows=true")
			documentedColumn(t, open(t, "mysql", source), true)
		},
		"unfit tables":      func(t *testing.T) { unfitTables(t, server) },
		"busy unfit table":  func(t *testing.T) { busyUnfitTable(t, server) },
		"quoted table":      func(t *testing.T) { quotedTable(t, server) },
		"transaction ended": func(t *testing.T) { transactionEnded(t, server) },
	}
	const isolation = "SET SESSION TRANSACTION ISOLATION LEVEL "
	for name, c := range map[string]struct {
		params  string
		session []string
	}{
		"defaults": {},
		"read committed, found rows": {"clientFoundRows=true&interpolateParams=true", []string{
			isolation + "READ COMMITTED",
			"SET sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES,PAD_CHAR_TO_FULL_LENGTH'",
		}},
		"read uncommitted, other character sets": {"", []string{
			isolation + "READ UNCOMMITTED",
			"SET sql_mode = '', character_set_client = gbk, character_set_connection = ascii, character_set_results = latin1",
		}},
		"serializable, no autocommit": {"autocommit=0", []string{
			isolation + "SERIALIZABLE",
			"SET sql_mode = 'TRADITIONAL' /*M!, sql_mode = 'ORACLE,SIMULTANEOUS_ASSIGNMENT,EMPTY_STRING_IS_NULL' */",
		}},
		"snapshot isolation, no autocommit": {"autocommit=0&clientFoundRows=true", []string{
			"SET completion_type = 'CHAIN' /*M!101108, innodb_snapshot_isolation = ON */",
		}},
	} {
		tests[name] = func(t *testing.T) {
			s, _ := server.store(t, c.params, c.session...)
			testSQL(t, s)
		}
	}
	sideBySide(t, tests)
}

// A claim fails if somebody has created the table in a way that cannot fence.
func unfitTables(t *testing.T, server mysqlServer) {
	for _, mode := range []string{"''", "'ANSI'"} { // ANSI hides the engine
		s, _ := server.store(t, "", "SET sql_mode = "+mode)
		must(t, s.claim(t, "n", 1))
		for _, engine := range []string{"MyISAM", "MEMORY"} {
			s.exec(t, "ALTER TABLE distlock_fence ENGINE="+engine)
			wantError(t, s.claim(t, "n", 1), "ENGINE=InnoDB")
			wantError(t, s.Update(t.Context(), "n", token(1), func(int) int { return 1 }), "ENGINE=InnoDB")
		}
		s.exec(t, "ALTER TABLE distlock_fence ENGINE=InnoDB")
		must(t, s.claim(t, "n", 1))
	}

	s, _ := server.store(t, "", "SET sql_mode = ''")
	s.exec(t, "ALTER TABLE distlock_fence MODIFY name VARCHAR(512) NOT NULL, MODIFY token INT NOT NULL")
	must(t, s.claim(t, "n", 1))
	wantError(t, s.claim(t, "N", 2), "VARBINARY(512)")
	wantError(t, s.claim(t, "n", 1<<40), "neither confirms") // the server stores the largest INT instead
}

// Without row locks, claims disturb each other's probes of a hidden engine.
func busyUnfitTable(t *testing.T, server mysqlServer) {
	s, _ := server.store(t, "", "SET sql_mode = 'ANSI'")
	s.exec(t, "ALTER TABLE distlock_fence ENGINE=MyISAM")
	var accepted atomic.Int64
	var claims sync.WaitGroup
	for range 4 {
		claims.Go(func() {
			for range 50 {
				if s.claim(t, "n", 1) == nil {
					accepted.Add(1)
				}
			}
		})
	}
	if claims.Wait(); accepted.Load() > 0 {
		t.Errorf("%d claims have succeeded on a table without row locks", accepted.Load())
	}
}

func quotedTable(t *testing.T, server mysqlServer) {
	s, _ := server.store(t, "", "SET sql_mode = 'ANSI_QUOTES'")
	var database string
	must(t, s.admin.QueryRow("SELECT DATABASE()").Scan(&database))
	s.exec(t, s.Schema("`100%d fence?`"))
	must(t, s.Do(t.Context(), "`"+database+"`.`100%d fence?`", "n", token(2), nothing))
	if err := s.Do(t.Context(), `"100%d fence?"`, "n", token(1), nothing); !errors.Is(err, fence.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}

// The server ends the transaction, and with it the claim, but fn goes on.
func transactionEnded(t *testing.T, server mysqlServer) {
	s, _ := server.store(t, "autocommit=0")
	ctx := t.Context()
	err := s.Do(ctx, "", "n", token(1), func(tx transaction) error {
		must(t, tx.Exec(ctx, "CREATE TABLE commits_implicitly (n INT)"))
		must(t, s.claim(t, "n", 2))
		return tx.Exec(ctx, writeBalance(1))
	})
	wantError(t, err, "ended early")
	if got := s.balance(t); got != 0 {
		t.Errorf("the late write has changed the balance to %d", got)
	}
}

type mysqlServer struct {
	source string // lacks the database
	root   *sql.DB
}

// store returns a store in a new database, and its data source name. The client has the driver's
// params, and runs the statements of session on each new connection.
func (m mysqlServer) store(t *testing.T, params string, session ...string) (s *store, source string) {
	database := "d" + strings.ToLower(rand.Text())
	_, err := m.root.ExecContext(t.Context(), "CREATE DATABASE "+database)
	must(t, err)
	source = m.source + database + "?" + params
	connector, err := mysql.MySQLDriver{}.OpenConnector(source)
	must(t, err)
	waiter := regexp.MustCompile("TRX HAS BEEN WAITING .*\n.* of table ." + database) // the quote depends on sql_mode
	s = &store{
		client: sqlClient{manage(t, sql.OpenDB(sessionConnector{connector, session})), newMySQL},
		admin:  open(t, "mysql", m.source+database+"?default_storage_engine=InnoDB"),
		// information_schema has a table of waiters, but does not refresh it while it is polled.
		waiters: func(ctx context.Context) (int, error) {
			var engine, name, status string
			err := m.root.QueryRowContext(ctx, "SHOW ENGINE INNODB STATUS").Scan(&engine, &name, &status)
			return len(waiter.FindAllString(status, -1)), err
		},
	}
	_, err = open(t, "mysql", m.source+database).ExecContext(t.Context(), s.Schema("")) // with the server's default engine
	must(t, err)
	return s.create(t), source
}

type sessionConnector struct {
	driver.Connector
	statements []string
}

func (c sessionConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	for _, statement := range c.statements {
		if _, err := conn.(driver.ExecerContext).ExecContext(ctx, statement, nil); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
	}
	return conn, nil
}

// The server's defaults are the worst for a fence: an engine without row locks, and a collation that
// ignores case, accents and trailing spaces. MariaDB starts in an empty directory; MySQL does not.
const mysqlScript = `
dir=$(mktemp -d /tmp/distlock-mysql.XXXXXX) || exit
trap 'rm -rf "$dir"' EXIT
mkdir "$dir/data"
set -- --no-defaults --datadir="$dir/data" --secure-file-priv="$dir" \
	--innodb-buffer-pool-size=16M --innodb-log-buffer-size=2M \
	--innodb-flush-method=nosync --innodb-flush-log-at-trx-commit=0 --innodb-doublewrite=0 \
	--innodb-use-native-aio=0 --loose-innodb-log-file-size=4M --loose-debug-no-sync --skip-log-bin
case $("$0" --version) in
*MariaDB*) ;;
*) "$0" "$@" --initialize-insecure >"$dir/log" 2>&1 || { cat "$dir/log" >&2; exit 1; } ;;
esac
"$0" "$@" --socket="$dir/socket" --skip-networking --loose-mysqlx=0 --skip-grant-tables \
	--default-storage-engine=MyISAM --character-set-server=utf8mb4 --collation-server=utf8mb4_general_ci \
	>"$dir/log" 2>&1 </dev/null &
server=$!
trap 'kill -9 $server 2>/dev/null; wait; rm -rf "$dir"' EXIT
trap 'exit 1' PIPE
until [ -S "$dir/socket" ]; do
	kill -0 $server 2>/dev/null || { cat "$dir/log" >&2; exit 1; }
	sleep 0.05
done
echo "$dir"
while read -r line; do :; done
`

// mysqlOrMariaDB starts a server, and stops it at the end of the test.
func mysqlOrMariaDB(t *testing.T) mysqlServer {
	t.Helper()
	testbed.SkipIfShort(t)
	program := *mysqld
	for _, name := range []string{"mariadbd", "/usr/sbin/mariadbd", "mysqld", "/usr/sbin/mysqld"} {
		if path, err := exec.LookPath(name); err == nil && program == "" {
			program = path
		}
	}
	if program == "" {
		testbed.Missing(t, "no MariaDB: mariadbd is neither in PATH nor in /usr/sbin; run `make deps` (apt-get install mariadb-server-core)")
	}
	m := mysqlServer{source: "root@unix(" + serve(t, mysqlScript, program) + "/socket)/"}
	m.root = open(t, "mysql", m.source)
	var version string
	must(t, m.root.QueryRowContext(t.Context(), "SELECT VERSION()").Scan(&version))
	t.Log("server version", version)
	return m
}
