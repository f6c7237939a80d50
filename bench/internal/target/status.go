package target

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const statusLimit = 5 * time.Second

// Version asks a server of t for its version. It returns "" if the server does not tell.
func (t *Target) Version(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, statusLimit)
	defer cancel()
	switch t.Backend {
	case "redis", "redlock":
		nodes, err := OpenRaw[RedisNodes](ctx, t)
		if err != nil {
			return "", err
		}
		defer func() { _ = nodes.Close() }() // the result does not depend on it
		info, err := nodes.Client[0].Info(ctx, "server").Result()
		if v := findVersion("Valkey", info, "valkey_version:"); v != "" {
			return v, err
		}
		return findVersion("Redis", info, "redis_version:"), err
	case "zookeeper":
		status, err := t.zooKeeperStatus(ctx)
		return findVersion("ZooKeeper", status, "Zookeeper version: "), err
	case "etcd":
		status, err := t.etcdStatus(ctx)
		if err != nil {
			return "", err
		}
		return findVersion("etcd", status.Version, "^"), nil
	}
	return "", nil
}

// findVersion returns the product and the number that follows a label in text, or "".
func findVersion(product, text, label string) string {
	if m := regexp.MustCompile(label + `([0-9][0-9.]{0,15})`).FindStringSubmatch(text); m != nil {
		return product + " " + m[1]
	}
	return ""
}

// LeaderFirst returns the addresses of t's servers. If there is a leader, its address comes
// first.
func (t *Target) LeaderFirst(ctx context.Context) ([]string, error) {
	order := slices.Clone(t.URL.Hosts)
	for i := range order {
		yes, err := t.Member(i).leads(ctx)
		if err != nil {
			return nil, err
		}
		if yes {
			order[0], order[i] = order[i], order[0]
		}
	}
	return order, nil
}

// leads reports whether t's first server is a leader.
func (t *Target) leads(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, statusLimit)
	defer cancel()
	switch t.Backend {
	case "zookeeper":
		status, err := t.zooKeeperStatus(ctx)
		return strings.Contains(status, "Mode: leader"), err
	case "etcd":
		status, err := t.etcdStatus(ctx)
		return err == nil && status.Leader == status.Header.MemberId, err
	}
	return false, nil
}

// zooKeeperStatus returns the reply of t's first server to "srvr", which servers allow by default.
func (t *Target) zooKeeperStatus(ctx context.Context) (string, error) {
	c, err := t.DialZooKeeper(ctx, t.URL.Hosts[0])
	if err != nil {
		return "", err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	if _, err := io.WriteString(c, "srvr"); err != nil {
		return "", err
	}
	status, err := io.ReadAll(io.LimitReader(c, 1<<16))
	return string(status), err
}

// etcdStatus returns the status of t's first server.
func (t *Target) etcdStatus(ctx context.Context) (*clientv3.StatusResponse, error) {
	etcd, err := OpenEtcd(ctx, t)
	if err != nil {
		return nil, err
	}
	defer func() { _ = etcd.Close() }() // the result does not depend on it
	return etcd.Client.Status(ctx, t.URL.Hosts[0])
}
