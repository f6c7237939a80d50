package etcdbackend

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/etcdbackend/internal/conn"
	"example.com/distlock/etcdbackend/internal/tools"
	"example.com/distlock/internal/admin"
)

var (
	_ admin.Auditor              = (*backend)(nil)
	_ admin.Counter              = (*backend)(nil)
	_ admin.Finder               = (*backend)(nil)
	_ admin.Wiper                = (*backend)(nil)
	_ admin.Expirer              = (*backend)(nil)
	_ admin.Raw[clientv3.Config] = (*backend)(nil)
)

// Audit implements admin.Auditor.
func (b *backend) Audit(ctx context.Context, _ time.Duration) []admin.Finding {
	return tools.Audit(ctx, b.cli, b.conn, b.version())
}

// Count implements admin.Counter. It sees neither leases without keys, which have no prefix, nor old revisions,
// which stay until the operator compacts them.
func (b *backend) Count(ctx context.Context) (n admin.Count, err error) {
	if err := b.logIn(ctx); err != nil {
		return n, err
	}
	// With KeysOnly, the reply may lack the leases.
	r, err := b.conn.Range(ctx, &pb.RangeRequest{Key: []byte(b.prefix), RangeEnd: conn.EndOf(b.prefix)})
	if err != nil {
		return n, err
	}
	for _, kv := range r.Kvs {
		key := string(kv.Key)
		if fixed := b.isAbort(key) && kv.Lease != 0; !fixed && !strings.HasPrefix(key, b.marks()) {
			n.Keys++
		}
	}
	return n, nil
}

// isAbort reports whether key is the abort key of a bucket.
func (b *backend) isAbort(key string) bool {
	var lease clientv3.LeaseID
	var bucket int
	_, err := fmt.Sscanf(strings.TrimPrefix(key, b.prefix), "abort/%x/%d", &lease, &bucket)
	return err == nil && bucket < buckets && key == b.abort(lease, bucket)
}

// Find implements admin.Finder.
func (b *backend) Find(ctx context.Context, name string) (found admin.Found, err error) {
	version, _, err := b.conn.Get(ctx, b.version())
	if err != nil {
		return found, err
	}
	found.Used = version != nil
	mark, term, err := b.conn.Get(ctx, b.done(name))
	if mark != nil && !overdue(mark.Value, term) {
		found.Mark = new(markOf(name, mark.Value))
	}
	return found, err
}

// Wipe implements admin.Wiper.
func (b *backend) Wipe(ctx context.Context) error {
	if !b.scoped {
		return admin.ErrNoScope
	}
	if err := b.logIn(ctx); err != nil {
		return err
	}
	return tools.Wipe(ctx, b.conn, b.prefix)
}

// Expire implements admin.Expirer. It revokes the holder's lease.
func (b *backend) Expire(ctx context.Context, name string) (ended bool, err error) {
	if !b.scoped {
		return false, admin.ErrNoScope
	}
	queue, err := b.readQueue(ctx, name)
	if err == nil && len(queue) > 0 {
		err = b.conn.Revoke(ctx, clientv3.LeaseID(queue[0].Lease))
	}
	return err == nil, err
}

// Raw implements admin.Raw, for a driver from a URL. Its own client would not log in as a plain one does.
func (b *backend) Raw() (clientv3.Config, string) { return conn.Config(b.url), b.prefix }
