package etcdbackend

import (
	clientv3 "go.etcd.io/etcd/client/v3"

	"example.com/distlock/internal/lib/admin"
)

var _ admin.Raw[*clientv3.Client] = (*backend)(nil)

// Raw implements admin.Raw.
func (b *backend) Raw() (*clientv3.Client, string) { return b.cli, b.prefix }
