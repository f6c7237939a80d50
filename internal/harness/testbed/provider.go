package testbed

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// kind is a kind of server.
type kind string

const (
	kindRedis     kind = "redis"
	kindZooKeeper kind = "zookeeper"
	kindEtcd      kind = "etcd"
	kindHAProxy   kind = "haproxy"
	kindTwemproxy kind = "twemproxy"
	kindPostgres  kind = "postgres"
	kindPgBouncer kind = "pgbouncer"
)

var (
	// kinds are those whose images every Bed with containers needs. Redis comes first; see newContainers.
	kinds = []kind{kindRedis, kindZooKeeper, kindEtcd}

	// allKinds are those that have an image.
	allKinds = append(slices.Clone(kinds), kindPostgres)
)

// spec describes how to start one server, for all providers.
type spec struct {
	kind kind
	name string // unique within the bed
	port int    // port for clients

	// args returns the server's command-line arguments. files returns the contents of its
	// files, by path relative to dir. dir is the server's directory: data belongs in
	// dir/data, configuration in dir/conf.
	args  func(dir string) []string
	files func(dir string) map[string]string
	jvm   string // flags for java

	program   string // see RedisProgram, EtcdProgram and PostgresProgram
	classPath string // see ZooKeeperClassPath
	ownClock  bool   // see OwnClock
	durable   bool   // see Durable
	gateway   string // the container whose network the server joins; empty unless its port is published

	etcdIdentity []string // the arguments that name the member and its cluster; a restore needs them too

	// Only PostgreSQL has these.
	settings   []string                  // see PostgresSettings
	setup      func(dir string) []string // the tool that fills an empty dir/data, and its arguments
	afterSetup map[string]string         // text to append to files in dir/data
}

// provider starts servers.
type provider interface {
	// describe returns a short description for the log.
	describe() string
	// connect prepares the network for the servers of g. It adds what must be closed to g.links.
	connect(ctx context.Context, g *group) error
	// launch starts a server. It does not wait until the server responds.
	launch(ctx context.Context, s *spec) (instance, error)
	close() error
}

// instance is a server that a provider has launched. Callers must not call its methods
// concurrently, except for exited.
type instance interface {
	pause(ctx context.Context) error
	resume(ctx context.Context) error
	// kill ends the server at once (SIGKILL) and returns when it has ended. It returns no
	// error if the server has already ended.
	kill(ctx context.Context) error
	// stop is like kill, but lets the server shut down (SIGTERM).
	stop(ctx context.Context) error
	// start runs a killed or stopped server again.
	start(ctx context.Context) error
	// wipe removes a killed server's data.
	wipe(ctx context.Context) error
	// remove kills the server and deletes all its files.
	remove(ctx context.Context) error
	// exited reports whether the server has ended, by itself or by kill.
	exited(ctx context.Context) bool
	// pid returns the ID of the server's process, or 0 if it is unknown.
	pid() int
	// logs returns the last lines of the server's output.
	logs(ctx context.Context) string
}

// MissingError means that a server cannot run on this machine, because something is
// missing.
type MissingError struct {
	What string // what the caller asked for
	Why  string // what is missing
	Err  error  // the details, or nil
	Help string // how to fix it
}

func (e *MissingError) Error() string {
	why := e.Why
	if e.Err != nil {
		why += ": " + e.Err.Error()
	}
	return fmt.Sprintf("testbed: no %s: %s; %s", e.What, why, e.Help)
}

// ErrExited means that a server exited during startup.
var ErrExited = errors.New("the server exited during startup")
