package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/status"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/batch"
)

// backend is the driver for one etcd cluster.
type backend struct {
	layout
	cli        *clientv3.Client
	ownsClient bool  // Close closes cli
	scoped     bool  // Wipe is allowed
	visitor    bool  // Check does not write the version
	conn       *conn // for everything but watches
	kv         clientv3.KV
	leases     etcdserverpb.LeaseClient
	keepalives *keepalives
	revoker    *revoker
	latency    atomic.Int64  // duration of the last answered request, a time.Duration; see retry
	term       atomic.Uint64 // Raft term in the last reply to do or OpenSession; see grant
	shared     *batch.Batcher[txn, txnReply]
	callers    atomic.Int32 // running calls of share

	watchConn *conn
	watcher   clientv3.Watcher
	stream    atomic.Int64          // identifies the stream that new watches use; incremented when a watch fails
	lastWatch atomic.Pointer[watch] // left open to keep its stream open; see stopLater

	warn  func(error)
	start func() // starts the background work and sends warnings, once
	stop  context.CancelFunc
}

var (
	_ driver.SessionDriver = (*backend)(nil)
	_ driver.Warner        = (*backend)(nil)
)

func newBackend(cli *clientv3.Client, o *Options) (*backend, error) {
	if cli == nil || cli.ActiveConnection() == nil {
		return nil, fmt.Errorf("%w: etcd client is nil or has no connection", distlock.ErrInvalid)
	}
	l, err := o.layout()
	if err != nil {
		return nil, err
	}
	b := &backend{layout: l, cli: cli, conn: newConn(cli), watchConn: newConn(cli), warn: func(error) {}}
	running, stop := context.WithCancel(context.Background())
	b.kv = clientv3.NewKVFromKVClient(etcdserverpb.NewKVClient(b.conn), cli)
	b.leases = etcdserverpb.NewLeaseClient(b.conn)
	b.keepalives = newKeepalives(running, b.leases)
	b.revoker = &revoker{ctx: running, revoke: b.revoke}
	b.shared = batch.New(maxSharedInFlight, maxShared, b.sendShared)
	b.watcher = clientv3.NewWatchFromWatchClient(etcdserverpb.NewWatchClient(b.watchConn), cli)
	warning := namespaceWarning(cli.KV, l.prefix)
	b.start, b.stop = sync.OnceFunc(func() {
		go reconnect(running, cli)
		if warning != nil {
			b.warn(warning)
		}
	}), stop
	return b, nil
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

// OnWarning implements driver.Warner.
func (b *backend) OnWarning(warn func(error)) { b.warn = warn }

// Check checks the server's version and the layout version of the keys. If the cluster has
// no layout version yet, Check writes it.
func (b *backend) Check(ctx context.Context) error {
	b.start()
	if err := b.checkServerVersion(ctx); err != nil {
		return err
	}
	version, err := b.layoutVersion(ctx)
	if err != nil {
		return b.classify(ctx, err)
	}
	if version != layoutVersion {
		return &driver.PermanentError{Err: fmt.Errorf("etcd key %s has layout version %.40q, but this package supports only %q", b.version(), version, layoutVersion)}
	}
	return nil
}

// layoutVersion returns the value of the version key, and writes the key if it is missing. A full
// server refuses that request even if the key exists, but operators need Inspect and Remove there.
func (b *backend) layoutVersion(ctx context.Context) (string, error) {
	read := clientv3.OpGet(b.version())
	if b.visitor {
		r, _, err := b.do(ctx, read)
		if err != nil || len(r.Get().Kvs) == 0 {
			return layoutVersion, err
		}
		return string(r.Get().Kvs[0].Value), nil
	}
	r, _, err := b.do(ctx, clientv3.OpTxn(
		[]clientv3.Cmp{clientv3.Compare(clientv3.CreateRevision(b.version()), "=", 0)},
		[]clientv3.Op{clientv3.OpPut(b.version(), layoutVersion)},
		[]clientv3.Op{read},
	))
	if outOfSpace(err) {
		if r, _, err := b.do(ctx, read); err == nil && len(r.Get().Kvs) > 0 {
			return string(r.Get().Kvs[0].Value), nil
		}
	}
	if err != nil {
		return "", err
	}
	if r.Txn().Succeeded {
		return layoutVersion, nil
	}
	if kv := firstKey(r.Txn().Responses[0]); kv != nil {
		return string(kv.Value), nil
	}
	return "", errReply
}

// checkServerVersion returns an error if the server is too old. Some servers tell their
// version only to root. They are accepted, since that restriction is newer than 3.5.13.
func (b *backend) checkServerVersion(ctx context.Context) error {
	var st *etcdserverpb.StatusResponse
	_, err := b.retry(ctx, func(ctx context.Context) (err error) {
		st, err = etcdserverpb.NewMaintenanceClient(b.conn).Status(ctx, &etcdserverpb.StatusRequest{})
		return err
	})
	switch {
	case errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied),
		status.Convert(err).Message() == "auth: permission denied": // the server's own error, if it was not converted for gRPC
		return nil
	case err != nil:
		return b.classify(ctx, err)
	case tooOld(st.Version):
		return &driver.PermanentError{Err: fmt.Errorf("etcd server has version %.40s, but 3.5.13 or later is required", st.Version)}
	}
	return nil
}

// tooOld reports whether v is below 3.5.13. In older versions, a leader whose disk hangs
// may renew leases that the next leader has revoked. A version that does not parse is
// accepted.
func tooOld(v string) bool {
	var major, minor, patch int
	if _, err := fmt.Sscanf(v, "%d.%d.%d", &major, &minor, &patch); err != nil {
		return false
	}
	switch {
	case major != 3:
		return major < 3
	case minor != 5:
		return minor < 5
	}
	return patch < 13
}

// Close stops all streams, and the goroutines that send requests.
func (b *backend) Close(context.Context) error {
	b.stop()
	b.shared.Close()
	err := b.watcher.Close()
	if b.ownsClient {
		b.cli.Close() // it returns context.Canceled if all is well
	}
	return err
}
