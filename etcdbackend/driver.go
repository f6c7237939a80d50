package etcdbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/rollback"
	"example.com/distlock/internal/serverurl"
)

// backend is the driver for one etcd cluster.
type backend struct {
	layout
	cli     *clientv3.Client
	url     *serverurl.URL // if it is set, Close closes cli
	scoped  bool           // Wipe is allowed
	visitor bool           // Check does not write the version
	conn    *conn.Conn

	warn     func(error)
	numbers  rollback.Detector
	started  sync.Once
	aborting chan struct{} // see maxAborting
	drops    task.Tracker  // of the leases that extensions have left behind
}

var (
	_ driver.SessionDriver = (*backend)(nil)
	_ driver.Warner        = (*backend)(nil)
	_ optional.Recoverer   = (*backend)(nil)
)

func newBackend(cli *clientv3.Client, o *Options) (*backend, error) {
	if cli == nil || cli.ActiveConnection() == nil {
		return nil, fmt.Errorf("%w: etcd client is nil or has no connection", distlock.ErrInvalid)
	}
	l, err := o.layout()
	if err != nil {
		return nil, err
	}
	// The backend bypasses the namespace. If it began to use it, running processes would not exclude new ones.
	if ns := conn.Namespace(cli.KV); (o == nil || o.Prefix == "") && !strings.HasPrefix(l.prefix, ns) {
		return nil, fmt.Errorf("%w: the etcd client has the namespace %.200q, which does not apply to locks, so all namespaces would share them; "+
			"set Options.Prefix to %q to keep the present locks, or to %.220q in all processes at once to separate them",
			distlock.ErrInvalid, ns, l.prefix, ns+l.prefix)
	}
	return backendOn(conn.New(cli, l.prefix), cli, l), nil
}

func backendOn(c *conn.Conn, cli *clientv3.Client, l layout) *backend {
	return &backend{
		layout: l, cli: cli, conn: c, warn: func(error) {}, aborting: make(chan struct{}, maxAborting),
	}
}

var capabilities = driver.Capabilities{
	Backend:       "etcd",
	Fencing:       true,
	FIFO:          true,
	SharedSession: true,
	LockTTL:       true,
	Push:          true,
	Sharing:       true,
	Inspect:       true,
	Marks:         true,
	List:          true,
	MinTTL:        2 * time.Second, // by default, servers grant no less
	MaxTTL:        9_000_000_000 * time.Second,
	TTLQuantum:    time.Second,
	Prompt:        true,

	// For each put of a user other than root, the server checks the permission for every key of
	// the lease. No other write is applied meanwhile. With one lease, the time to acquire n locks would
	// grow with n². The limit applies to root too, since a client with a certificate does not know its
	// user.
	LocksPerSession: 256,
}

func (b *backend) Capabilities() driver.Capabilities { return capabilities }

// String names the servers in the errors of package distlock.
func (b *backend) String() string { return b.conn.String() }

// MayRecover reports whether the program's client may get a new password. distlock.Open knows that for a URL.
func (b *backend) MayRecover(err error) bool {
	return errors.Is(err, driver.ErrLogin) && b.conn.PasswordCanChange()
}

// OnWarning implements driver.Warner.
func (b *backend) OnWarning(warn func(error)) { b.warn = warn }

// Check checks the server's version, that the endpoints are one cluster, and the layout version of the keys. If
// the cluster has no layout version yet, Check writes it.
func (b *backend) Check(ctx context.Context) error {
	b.started.Do(func() { go b.conn.StayConnected() })
	if err := b.logIn(ctx); err != nil {
		return err
	}
	server, err := b.conn.Version(ctx)
	if err != nil {
		return err
	}
	if server.TooOld() {
		return &driver.PermanentError{Err: fmt.Errorf("etcd server has version %.40s, but 3.5.13 or later is required", server)}
	}
	if err := b.conn.CompareEndpoints(ctx); err != nil {
		return err
	}
	version, err := b.layoutVersion(ctx)
	if err != nil {
		return err
	}
	if version != layoutVersion {
		return &driver.PermanentError{Err: fmt.Errorf("etcd key %s has layout version %.40q, but this package supports only %q", b.version(), version, layoutVersion)}
	}
	return nil
}

// layoutVersion returns the value of the version key, and writes the key if it is missing. A full
// server refuses that request even if the key exists, but operators need Inspect and Remove there.
func (b *backend) layoutVersion(ctx context.Context) (string, error) {
	key := b.version()
	var full error
	if !b.visitor {
		kv, _, err := b.conn.Get(ctx, key, conn.OpPut(key, layoutVersion, clientv3.NoLease))
		switch {
		case conn.OutOfSpace(err):
			full = err
		case err != nil || kv == nil:
			return layoutVersion, err
		default:
			return string(kv.Value), nil
		}
	}
	r, err := b.conn.Range(ctx, &pb.RangeRequest{Key: []byte(key)})
	if err != nil || len(r.Kvs) == 0 {
		return layoutVersion, cmp.Or(full, err)
	}
	return string(r.Kvs[0].Value), nil
}

// Close stops all streams, and the goroutines that send requests. It first waits for dropLease, a second at most.
func (b *backend) Close(ctx context.Context) error {
	select {
	case <-b.drops.Idle():
	case <-ctx.Done():
	}
	err := b.conn.Close()
	if b.url != nil {
		b.cli.Close() // it returns context.Canceled if all is well
	}
	return err
}
