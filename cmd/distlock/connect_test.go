//go:build linux || darwin

package main

import (
	"errors"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/testbed"
	"example.com/distlock/zkbackend"
)

func open(t *testing.T, server string) (*distlock.Client, error) {
	u, err := parseServer(server)
	if err != nil {
		return nil, err
	}
	return connect(t.Context(), u)
}

func TestConnect(t *testing.T) {
	t.Parallel()
	var nodes []string
	for _, n := range testbed.RedisNodes(t, 3) {
		nodes = append(nodes, n.Addr())
	}
	for _, server := range []string{
		"redis://" + testbed.Redis(t).Addr() + "/1",
		"redis://:s%2Fcret@" + testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--requirepass", "s/cret")).Addr(),
		"redlock://" + strings.Join(nodes, ", "),
		"zookeeper://user:password@" + strings.Join(testbed.ZooKeeper(t, 1, testbed.Own()).Addrs(), ","),
		"etcd://" + strings.Join(testbed.Etcd(t, 1).Addrs(), ","),
	} {
		c, err := open(t, server)
		if err != nil {
			t.Fatal(err)
		}
		lock, err := c.TryLock(t.Context(), testbed.Name(t))
		if err := errors.Join(err, lock.Unlock(), c.Close()); err != nil {
			t.Errorf("%s: %v", server, err)
		}
	}
}

func TestConnectWithChroot(t *testing.T) {
	t.Parallel()
	addr, name := testbed.ZooKeeper(t, 1).Addrs()[0], testbed.Name(t)
	c, err := open(t, "zookeeper://"+addr+"/apps/billing/")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	rival, err := zkbackend.New([]string{addr}, &zkbackend.Options{Root: "/apps/billing/distlock"})
	if err != nil {
		t.Fatal(err)
	}
	defer rival.Close()
	lock, err := c.TryLock(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Unlock()
	if _, err := rival.TryLock(t.Context(), name); !errors.Is(err, distlock.ErrHeld) {
		t.Errorf("TryLock under the chroot: %v, want ErrHeld", err)
	}
}

func TestConnectInvalid(t *testing.T) {
	for server, says := range map[string]string{
		"":                         "set -server or DISTLOCK_SERVER",
		"10.0.0.5:6379":            "must start with a scheme",
		"mysql://host":             `unknown scheme "mysql"`,
		"redis://a,b":              "use redlock",
		"redis://a/first":          "invalid database number",
		"redis://:secret/word@a":   "special characters",
		"redis://user:/secret@a":   "special characters",
		"redis://user:12?secret@a": "special characters",
		"etcd://":                  "host 1 is missing",
		"etcd://a:2379,,b:2379":    "host 2 is missing",
		"etcd://a:2379,b:2379/app": "nothing may follow the hosts",
		"memory://":                "one process",
		"zookeeper://a,b/app/../b": "chroot",
		"redlock://a,b,c?wings=2":  "unknown parameter \"wings\"",
	} {
		t.Setenv(serverVariable, "")
		_, err := open(t, server)
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %q", server, err, says)
		}
	}
}
