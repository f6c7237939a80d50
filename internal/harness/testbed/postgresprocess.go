package testbed

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// nobody is the user and the group of PostgreSQL and PgBouncer if the caller is root, which they refuse.
const nobody = 65534

// familyFunctions are shell functions for a server with child processes. The janitor needs them too.
// A signal to the process group would miss PostgreSQL's children, which call setsid.
//
// signal_family first stops the parent, so that it neither starts nor reaps a child meanwhile.
// free_memory removes the System V segment of a killed PostgreSQL, whose ID is in its lock file.
const familyFunctions = `
PATH=$PATH:/usr/local/bin:/usr/bin:/bin
signal_family() {
	kill -STOP "$2" || return
	family="$(pgrep -P "$2") $2"
	for pid in $family; do kill "-$1" "$pid"; done
}
await_end() {
	tries=0
	while ps -o stat= -p "$(echo $* | tr ' ' ,)" | grep -qv Z; do
		[ $((tries += 1)) -lt 1000 ] || return
		sleep 0.01
	done
}
kill_family() {
	signal_family KILL "$1" && await_end $family
}
free_memory() {
	[ -f "$1/data/postmaster.pid" ] || return 0
	id=$(awk 'NR == 7 { print $2 }' "$1/data/postmaster.pid")
	if [ -n "$id" ]; then ipcrm -m "$id"; fi
	rm -f "$1/data/postmaster.pid"
}
`

// postgresProcess is PostgreSQL or PgBouncer as a local process.
type postgresProcess struct {
	process
	slot   *slot
	bin    string      // directory of the server's program and its tools
	asUser []string    // starts each command line
	links  []io.Closer // those that Follow has made
}

func (p *processes) launchPostgres(ctx context.Context, s *spec) (instance, error) {
	pr := &postgresProcess{slot: p.slot}
	pr.process = process{spec: s, dir: filepath.Join(p.slot.dir, s.name), pids: filepath.Join(p.slot.dir, "pids"), env: postgresEnv()}
	if err := pr.findPrograms(); err != nil {
		return nil, err
	}
	err := pr.makeDir()
	if err == nil {
		err = pr.start(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, pr.removeDir())
	}
	return pr, nil
}

// postgresEnv overrides the variables with which the user may have chosen another server or login.
func postgresEnv() []string {
	return []string{
		"PGPASSWORD=" + postgresPassword(), "PGHOSTADDR=127.0.0.1", "PGSSLMODE=prefer", "PGOPTIONS=",
		"LC_ALL=C", "HOME=/nonexistent",
	}
}

func (p *postgresProcess) findPrograms() error {
	helpers := []string{"pgrep", "ps", "ipcrm"}
	if os.Getuid() == 0 {
		helpers = append(helpers, "setpriv")
		id := strconv.Itoa(nobody)
		p.asUser = []string{"setpriv", "--reuid", id, "--regid", id, "--clear-groups"}
	}
	for _, name := range helpers {
		if _, err := exec.LookPath(name); err != nil {
			return &MissingError{What: string(p.spec.kind), Why: name + " is not in PATH", Help: aptGet("procps util-linux")}
		}
	}
	if p.spec.program != "" {
		return p.useProgram(p.spec.program)
	}
	if p.spec.kind == kindPgBouncer {
		program, err := findProxy("PgBouncer", "pgbouncer")
		p.program = slices.Concat(p.asUser, program)
		return err
	}
	initdb, err := exec.LookPath("initdb")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/[1-9][0-9]/bin/initdb"); err != nil && len(debian) > 0 {
		initdb, err = debian[len(debian)-1], nil
	}
	if err != nil {
		return &MissingError{What: "PostgreSQL", Why: "initdb is neither in PATH nor in /usr/lib/postgresql", Help: installAdvice("postgresql", "postgresql@18 && brew link --force postgresql@18")}
	}
	if initdb, err = filepath.EvalSymlinks(initdb); err != nil {
		return err
	}
	p.bin = filepath.Dir(initdb)
	p.program = p.command("postgres")
	return nil
}

// useProgram prepares the program of PostgresProgram.
func (p *postgresProcess) useProgram(path string) error {
	path, err := filepath.EvalSymlinks(path)
	if err != nil {
		return &MissingError{What: string(p.spec.kind), Why: "cannot run the program", Err: err, Help: "check its path"}
	}
	p.bin = filepath.Dir(path)
	p.program = p.command(filepath.Base(path))
	if argv := append(slices.Clone(p.asUser), "test", "-x", path); exec.Command(argv[0], argv[1:]...).Run() != nil {
		return &MissingError{
			What: string(p.spec.kind),
			Why:  "the server's user may not run " + path,
			Help: "root runs it as the user nobody, so keep it outside of private directories such as /root",
		}
	}
	return nil
}

func (p *postgresProcess) command(name string) []string {
	return append(slices.Clone(p.asUser), filepath.Join(p.bin, name))
}

// makeDir creates the server's files. The user nobody can enter neither the slot nor a private
// TMPDIR. So root uses a directory in /var/tmp.
func (p *postgresProcess) makeDir() error {
	if p.asUser == nil {
		if err := p.chooseDisk(); err != nil {
			return err
		}
		return p.writeFiles()
	}
	if err := p.moveOutside("/var/tmp"); err != nil {
		return err
	}
	if err := os.Mkdir(p.dir, 0o700); err != nil {
		return err
	}
	if err := p.writeFiles(); err != nil {
		return err
	}
	err := filepath.WalkDir(p.dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || path == p.dir {
			return err
		}
		return p.handOver(path)
	})
	return errors.Join(err, os.Chown(p.dir, 0, nobody), os.Chmod(p.dir, 0o750))
}

// handOver gives a file to the user of the server.
func (p *postgresProcess) handOver(path string) error {
	if p.asUser == nil {
		return nil
	}
	return os.Lchown(path, nobody, nobody)
}

func (p *postgresProcess) start(ctx context.Context) error {
	if p.spec.setup != nil && !exists(filepath.Join(p.dir, "data", "PG_VERSION")) {
		if err := p.setUp(ctx); err != nil {
			return errors.Join(err, p.wipe(ctx))
		}
	}
	return p.process.start(ctx)
}

// setUp fills the data directory. The tool is never killed, since initdb would leave shared memory behind.
func (p *postgresProcess) setUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	argv := p.spec.setup(p.dir)
	tool := &process{
		spec:    &spec{args: func(string) []string { return argv[1:] }},
		dir:     p.dir,
		pids:    filepath.Join(p.slot.dir, "tools"),
		program: p.command(argv[0]),
		env:     p.env,
	}
	if err := tool.start(ctx); err != nil {
		return err
	}
	select {
	case <-tool.done:
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("testbed: %s: %w", argv[0], ctx.Err()), tool.stop(context.WithoutCancel(ctx)))
	}
	if !tool.cmd.ProcessState.Success() {
		return fmt.Errorf("testbed: %s: %s:\n%s", argv[0], tool.cmd.ProcessState, tool.logs(ctx))
	}
	for name, text := range p.spec.afterSetup {
		path := filepath.Join(p.dir, "data", name)
		f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		_, err = f.WriteString(text)
		if err := errors.Join(err, f.Close(), p.handOver(path)); err != nil {
			return err
		}
	}
	return nil
}

// callFamily calls one of familyFunctions. It takes no context: half a call would leave the parent stopped.
func callFamily(call ...string) error {
	cmd := exec.Command("/bin/sh", append([]string{"-c", familyFunctions + `"$@"`, "distlock-testbed"}, call...)...)
	detach(cmd)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", call[0], err, out)
	}
	return nil
}

func (p *postgresProcess) pause(ctx context.Context) error  { return p.signalFamily(ctx, "STOP") }
func (p *postgresProcess) resume(ctx context.Context) error { return p.signalFamily(ctx, "CONT") }

func (p *postgresProcess) signalFamily(ctx context.Context, signal string) error {
	if p.exited(ctx) {
		return os.ErrProcessDone
	}
	return callFamily("signal_family", signal, strconv.Itoa(p.pid()))
}

func (p *postgresProcess) kill(ctx context.Context) error {
	var err error
	if !p.exited(ctx) {
		err = callFamily("kill_family", strconv.Itoa(p.pid()))
	}
	return errors.Join(err, p.process.kill(ctx), callFamily("free_memory", p.dir))
}

// stop asks PostgreSQL for a fast shutdown. After SIGTERM, it would wait for its clients to leave.
func (p *postgresProcess) stop(ctx context.Context) error {
	if p.spec.kind == kindPgBouncer {
		return p.process.stop(ctx)
	}
	return p.stopWith(ctx, syscall.SIGINT)
}

func (p *postgresProcess) wipe(context.Context) error {
	data := filepath.Join(p.dir, "data")
	return errors.Join(os.RemoveAll(data), os.Mkdir(data, 0o700), p.handOver(data))
}

func (p *postgresProcess) remove(ctx context.Context) error {
	err := errors.Join(p.kill(ctx), p.removeDir())
	for _, link := range p.links {
		err = errors.Join(err, link.Close())
	}
	return err
}

// confirm runs a query on a PostgreSQL server, and returns nil if the result is true.
func (s *Server) confirm(ctx context.Context, query string) error {
	psql := filepath.Join(s.inst.(*postgresProcess).bin, "psql")
	cmd := exec.CommandContext(ctx, psql, "-XAtw", "-d", toolURL(s.addr), "-c", query)
	cmd.Env = append(cmd.Environ(), postgresEnv()...)
	var failure strings.Builder
	cmd.Stderr = &failure
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", query, err, &failure)
	}
	if string(out) != "t\n" {
		return fmt.Errorf("%s: got %q: %s", query, out, &failure)
	}
	return nil
}
