package etcdbackend

import (
	"cmp"
	"crypto/rand"
	"errors"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/tier"
)

func TestNewChecksItsArguments(t *testing.T) {
	cli := connect(t, []string{"127.0.0.1:1"}, nil)
	for what, err := range map[string]error{
		"nil client":    func() error { _, err := New(nil, nil); return err }(),
		"invalid UTF-8": func() error { _, err := New(cli, &Options{Prefix: "\xff/"}); return err }(),
		"too long a prefix": func() error {
			_, err := New(cli, &Options{Prefix: strings.Repeat("a", 512) + "/"})
			return err
		}(),
	} {
		if !errors.Is(err, distlock.ErrInvalid) {
			t.Errorf("%s: %v, want ErrInvalid", what, err)
		}
	}
	if b, err := newBackend(cli, &Options{Prefix: "locks"}); err != nil || b.prefix != "locks/" {
		t.Errorf("prefix without a slash: %v", err)
	}
}

func TestNamespaceWrappersHaveNoEffect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	p := newDriver(t, r.cli.Endpoints(), r.prefix)
	p.cli.KV = namespace.NewKV(p.cli.KV, "elsewhere/")
	p.cli.Watcher = namespace.NewWatcher(p.cli.Watcher, "elsewhere/")
	p.cli.Lease = namespace.NewLease(p.cli.Lease, "elsewhere/")
	p.open(long)
	l := r.take("a")
	p.refused("a")
	w := p.queue("a")
	waiting(t, w)
	release(t, l)
	granted(t, w, soon)
}

func TestCheck(t *testing.T) {
	r := newRig(t)
	for range 2 {
		if err := r.Check(bounded(t)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.cli.Put(t.Context(), r.version(), "2"); err != nil {
		t.Fatal(err)
	}
	err := r.Check(bounded(t))
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok || !strings.Contains(err.Error(), `"2"`) {
		t.Errorf("Check with another layout version: %v", err)
	}
}

func TestNamespaceNeedsPrefix(t *testing.T) {
	t.Parallel()
	type traced struct{ clientv3.KV }
	staging := func(kv clientv3.KV) clientv3.KV { return namespace.NewKV(kv, "staging/") }
	for _, tt := range []struct {
		name    string
		options *Options
		wrap    func(clientv3.KV) clientv3.KV
		want    string // in the error; "" if there is none
	}{
		{"no wrapper", nil, func(kv clientv3.KV) clientv3.KV { return kv }, ""},
		{"nil", nil, func(clientv3.KV) clientv3.KV { return nil }, ""},
		{"another wrapper", nil, func(kv clientv3.KV) clientv3.KV { return traced{kv} }, ""},
		{"namespace", nil, staging, `"distlock/" to keep the present locks, or to "staging/distlock/"`},
		{"empty options", &Options{}, staging, `"staging/distlock/"`},
		{"the present locks", &Options{Prefix: "distlock/"}, staging, ""},
		{"separate locks", &Options{Prefix: "staging/distlock/"}, staging, ""},
		{"nested", nil, func(kv clientv3.KV) clientv3.KV {
			return &traced{namespace.NewKV(namespace.NewKV(kv, "a/"), "b/")}
		}, `"a/b/distlock/"`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			plain := newDriver(t, testbed.Etcd(t, 1).Addrs(), cmp.Or(tt.options, &Options{}).Prefix)
			cli := connect(t, plain.cli.Endpoints(), nil)
			cli.KV = tt.wrap(cli.KV)
			c, err := New(cli, tt.options, distlock.WithTTL(long))
			if err == nil {
				defer c.Close()
			}
			if tt.want != "" {
				if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got %v, want ErrInvalid and %s", err, tt.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			name := rand.Text()
			lock, err := c.TryLock(bounded(t), name)
			if err != nil {
				t.Fatal(err)
			}
			defer lock.Unlock()
			if keys := plain.entries(name); len(keys) != 1 {
				t.Errorf("keys under the prefix: %q, want one", keys)
			}
		})
	}
}

func TestServerWithoutItsDataCausesWarning(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	server := testbed.Etcd(t, 1, testbed.Own()).Servers()[0]
	r := newRigOn(t, []string{server.Addr()}, testbed.Name(t)+"/")
	var warnings []error
	r.b.OnWarning(func(err error) { warnings = append(warnings, err) })
	for range 10 {
		release(t, r.take("a"))
	}
	server.Restart(t, false)
	eventually(t, soon, "the client has reconnected", func() bool { return r.Check(bounded(t)) == nil })
	r.open(long)
	r.take("a")
	r.take("b")
	if len(warnings) != 1 || !strings.Contains(warnings[0].Error(), "Generation") {
		t.Errorf("warnings %q, want one that names the remedy", warnings)
	}
}
