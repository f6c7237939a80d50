package conn

import (
	"reflect"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/credentials"
	"go.etcd.io/etcd/client/v3/namespace"
)

// This file has all that relies on the private parts of etcd's client. Check it when that library changes.

// private points to a private field of cli, or to a zero value if there is none with this name and type.
func private[T any](cli *clientv3.Client, name string) *T {
	if field := reflect.ValueOf(cli).Elem().FieldByName(name); field.IsValid() && field.Type() == reflect.TypeFor[T]() {
		return (*T)(field.Addr().UnsafePointer())
	}
	return new(T)
}

// configOf points to the settings of cli.
func configOf(cli *clientv3.Client) *clientv3.Config { return private[clientv3.Config](cli, "cfg") }

// tokenOf returns where cli keeps its auth token, or nil.
func tokenOf(cli *clientv3.Client) credentials.PerRPCCredentialsBundle {
	return *private[credentials.PerRPCCredentialsBundle](cli, "authTokenBundle")
}

// withFixedEndpoints calls f while it keeps SetEndpoints out, which only the client's private mutex can do. If a later
// client lacks that, f is not called, and TestIdleClientReconnects fails.
func withFixedEndpoints(cli *clientv3.Client, f func()) {
	endpoints := *private[*sync.RWMutex](cli, "epMu")
	if endpoints == nil {
		return
	}
	endpoints.RLock()
	defer endpoints.RUnlock()
	f()
}

// copyOf returns a shallow copy of cli, or a zero Client if withFixedEndpoints fails.
func copyOf(cli *clientv3.Client) *clientv3.Client {
	own := new(clientv3.Client)
	withFixedEndpoints(cli, func() { reflect.ValueOf(own).Elem().Set(reflect.ValueOf(cli).Elem()) })
	return own
}

// sameAuth reports whether the fields Auth of both clients have the same type.
func sameAuth(a, b *clientv3.Client) bool { return reflect.TypeOf(a.Auth) == reflect.TypeOf(b.Auth) }

// Namespace returns the prefix that kv and the KVs that it embeds add to each key. Package
// namespace does not export it.
func Namespace(kv clientv3.KV) (ns string) {
	const maxWrappers = 16
	wrapper := reflect.TypeOf(namespace.NewKV(nil, "")).Elem()
	v := reflect.ValueOf(kv)
	for range maxWrappers {
		if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
			break
		}
		if v.Type() == wrapper {
			ns = v.FieldByName("pfx").String() + ns
		}
		f, ok := v.Type().FieldByName("KV")
		if !ok || len(f.Index) != 1 || f.Type.Kind() != reflect.Interface {
			break
		}
		v = v.Field(f.Index[0]).Elem()
	}
	return ns
}
