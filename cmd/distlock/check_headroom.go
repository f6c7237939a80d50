package main

import (
	"context"
	"strconv"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/harness/headroom"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/serverurl"
)

func init() { headroom.Ask = askHeadroom }

// askHeadroom implements headroom.Ask for PostgreSQL, Redis and Redlock. etcd has no limit of its own, and that of
// ZooKeeper is for each client address.
func askHeadroom(ctx context.Context, u *serverurl.URL) (c headroom.Connections) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	_ = u.Open(ctx, func(d driver.Driver) error { // the caller's own requests report a server that does not work
		switch d := d.(type) {
		case postgresDriver:
			c = postgresHeadroom(ctx, d)
		case admin.Raw[[]redis.UniversalClient]:
			nodes, _ := d.Raw()
			c = redisHeadroom(ctx, nodes)
		}
		_ = d.Close(ctx) // it has no locks
		return nil
	})
	return c
}

func postgresHeadroom(ctx context.Context, d postgresDriver) headroom.Connections {
	c := headroom.Connections{Pooled: behindPooler(ctx, d)}
	if rows, err := askPostgres[connections](ctx, d, connectionsSQL); err == nil && len(rows) == 1 {
		c.Known, c.Free = true, max(0, rows[0].Allowed-rows[0].Used+1) // this connection is about to end
	}
	return c
}

// behindPooler reports whether a query runs under another process ID than the login has named. A pooler makes one up.
func behindPooler(ctx context.Context, d postgresDriver) bool {
	conn, _, err := d.Borrow(ctx)
	if err != nil {
		return false
	}
	defer conn.Release()
	var pid uint32
	err = conn.QueryRow(ctx, "SELECT pg_backend_pid()").Scan(&pid)
	return err == nil && pid != conn.Conn().PgConn().PID()
}

// redisHeadroom ignores the nodes that do not tell their limit. In a Cluster, it asks only one node.
func redisHeadroom(ctx context.Context, nodes []redis.UniversalClient) (c headroom.Connections) {
	free, errs := admin.AskAll(ctx, nodes, func(ctx context.Context, node redis.UniversalClient) (int, error) {
		text, err := node.Info(ctx, "clients").Result() // InfoMap panics on a reply without a section
		if err != nil {
			return 0, err
		}
		info, err := redisnode.ParseInfo(text)
		if err != nil {
			return 0, err
		}
		limit, err := strconv.Atoi(info["maxclients"])
		if err != nil {
			return 0, err
		}
		used, err := strconv.Atoi(info["connected_clients"])
		return max(0, limit-used+1), err // this connection is about to end
	})
	for i, n := range free {
		if errs[i] == nil && (!c.Known || n < c.Free) {
			c.Known, c.Free = true, n
		}
	}
	return c
}
