//go:build linux || darwin

package main

import (
	"errors"
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/testbed"
)

func TestConnect(t *testing.T) {
	t.Parallel()
	var nodes []string
	for _, n := range testbed.RedisNodes(t, 3) {
		nodes = append(nodes, n.Addr())
	}
	for _, server := range []string{
		"redis://" + testbed.Redis(t).Addr() + "/1",
		"redis://:s%2Fcret@" + testbed.Redis(t, testbed.Own(), testbed.RedisArgs("--requirepass", "s/cret")).Addr(),
		"redlock://" + strings.Join(nodes, ","),
		"zookeeper://user:password@" + strings.Join(testbed.ZooKeeper(t, 1, testbed.Own()).Addrs(), ","),
		"etcd://" + strings.Join(testbed.Etcd(t, 1).Addrs(), ","),
	} {
		c, err := connect(server)
		if err != nil {
			t.Fatal(err)
		}
		lock, err := c.TryLock(t.Context(), testbed.Name(t))
		if err := errors.Join(err, lock.Unlock(), c.Close()); err != nil {
			t.Errorf("%s: %v", server, err)
		}
	}
}

func TestConnectInvalid(t *testing.T) {
	for server, says := range map[string]string{
		"":                              "set -server or DISTLOCK_SERVER",
		"10.0.0.5:6379":                 "must start with a scheme",
		"mysql://host":                  `unknown scheme "mysql"`,
		"redis://a,b":                   "use redlock",
		"redis://a/first":               "invalid database number",
		"redis://:secret/word@a":        "special characters",
		"redis://user:/secret@a":        "special characters",
		"redis://user:12?secret@a":      "special characters",
		"etcd://":                       "a host is missing",
		"etcd://a:2379,,b:2379":         "a host is missing",
		"zookeeper://a:2181,b:2181/app": "nothing may follow the hosts",
		"redlock://a,b,c?wings=2":       "unexpected option: wings",
	} {
		t.Setenv(serverVariable, "")
		_, err := connect(server)
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v, want %q", server, err, says)
		}
	}
}
