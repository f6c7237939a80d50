package conn

import (
	"reflect"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"
)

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
