package serverurl

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// A Scheme is a way to reach a backend.
type Scheme struct {
	Name   string   // without the s for TLS, such as "redis+cluster"
	Port   string   // the default port; empty if the scheme is Opaque, or has no server, so that the host is only a name
	Params []string // besides those that all schemes take

	TTL time.Duration // for a URL without ttl; 0 leaves the default to package distlock

	// Opaque is true for a scheme of distlock.Register. Its driver has only the interfaces of package driver, and reads
	// the URL itself. URL.Hosts are then as written, and only for display.
	Opaque bool

	// Open returns a driver whose Close also closes its connections.
	Open func(context.Context, *URL) (driver.Driver, error)
}

// secureName returns the name with the s for TLS, such as "rediss+cluster".
func (s *Scheme) secureName() string {
	backend, _, _ := strings.Cut(s.Name, "+")
	return backend + "s" + s.Name[len(backend):]
}

// packages has the package that registers each scheme.
var packages = map[string]string{
	"redis": "redisbackend", "redis+sentinel": "redisbackend", "redis+cluster": "redisbackend",
	"redlock": "redlockbackend", "zookeeper": "zkbackend", "etcd": "etcdbackend", "memory": "membackend",
}

// opaquePackages has the packages of this module that use distlock.Register. Another may take their schemes.
var opaquePackages = map[string]string{"postgres": "pgbackend", "postgresql": "pgbackend"}

// aliases are other names for schemes.
var aliases = map[string]string{
	"valkey": "redis", "valkey+sentinel": "redis+sentinel", "valkey+cluster": "redis+cluster",
	"valkeys": "rediss", "valkeys+sentinel": "rediss+sentinel", "valkeys+cluster": "rediss+cluster",
	"zk": "zookeeper",
}

// socketSchemes are the names of redis that take the path of a unix socket in place of a host.
var socketSchemes = []string{"unix", "redis+unix", "valkey+unix", "redis+socket", "redis-socket"}

// registered has a *Scheme for each name.
var registered sync.Map

// Register makes a scheme known whose URLs this package parses.
func Register(s Scheme) { registered.Store(s.Name, &s) }

// builtIn returns the key in packages for a scheme as it is written, or "".
func builtIn(written string) string {
	name := cmp.Or(aliases[written], written)
	if slices.Contains(socketSchemes, name) {
		return "redis"
	}
	for plain := range packages {
		if name == plain || plain != "memory" && name == (&Scheme{Name: plain}).secureName() {
			return plain
		}
	}
	return ""
}

// NamesServer reports whether text has the scheme of a lock server, or is a key=value string with a host and a database.
func NamesServer(text string) bool {
	text = unquote(trim(text))
	scheme, _, isURL := strings.Cut(strings.ToLower(text), "://")
	return isURL && cmp.Or(builtIn(scheme), opaquePackages[scheme]) != "" ||
		isKeywords(text) && strings.Contains(text, "host=") && strings.Contains(text, "dbname=")
}

func lookUp(written string) (s *Scheme, secure bool, err error) {
	plain := builtIn(written)
	if found, ok := registered.Load(cmp.Or(plain, written)); ok {
		s = found.(*Scheme)
		return s, cmp.Or(aliases[written], written) == s.secureName(), nil
	}
	if pkg := cmp.Or(packages[plain], opaquePackages[written]); pkg != "" {
		return nil, false, fmt.Errorf(`for the scheme %s, the program must import _ "example.com/distlock/%s"`, written, pkg)
	}
	names := slices.AppendSeq([]string{"postgres"}, maps.Keys(packages))
	for name := range registered.Range {
		names = append(names, name.(string))
	}
	slices.Sort(names)
	return nil, false, fmt.Errorf("unknown scheme %.40q; use %s or unix, or import the backend that registers it; for TLS, most take an s, as in rediss or rediss+cluster",
		written, strings.Join(slices.Compact(names), ", "))
}

// Open opens a driver, and passes it to use, which becomes its owner. If use fails, Open closes the
// driver.
func (u *URL) Open(ctx context.Context, use func(driver.Driver) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	began := time.Now()
	d, err := u.Scheme.Open(ctx, u)
	if err != nil {
		return withParamNames(u.Explain(err, time.Since(began)))
	}
	if err = use(d); err == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	_ = d.Close(ctx) // err says more
	return withParamNames(err)
}

// withParamNames names parameters where err names a backend's options.
func withParamNames(err error) error { return reworded{err, paramNames.Replace(err.Error())} }

var paramNames = strings.NewReplacer(
	"Options.Prefix", "the URL's prefix", "Options.Root", "the URL's prefix", "Options.Quarantine", "the URL's quarantine",
	"Options.NodeTimeout", "the URL's node_timeout", "Options.ReplicaAck.Timeout", "the URL's replica_ack_timeout",
	"client's ReadTimeout", "read_timeout",
)
