package testbed

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// The replicas of a SentinelSet or a ShardSet log in as this user, so that a primary can lock
// them out without affecting other clients.
const (
	replicationUser     = "replication"
	replicationPassword = "replication"
)

// forReplication returns the options for the servers of a SentinelSet or a ShardSet. Unless they
// are durable, they write no log, as is the default of Redis. Each full synchronization would
// rewrite the log, and on a busy disk that stalls a server until it counts as failed.
func forReplication(o options) options {
	if !o.durable {
		o.redisArgs = append([]string{"--appendonly", "no"}, o.redisArgs...)
	}
	o.redisUsers = slices.Clone(o.redisUsers)
	RedisUser(replicationUser, replicationPassword, "+psync", "+replconf", "+ping")(&o)
	o.redisArgs = append([]string{"--masteruser", replicationUser, "--masterauth", replicationPassword}, o.redisArgs...)
	return o
}

// StopReplication disconnects the replicas from this primary of a [SentinelSet] or a [ShardSet],
// and keeps them out until Heal. They miss all later writes, so a failover loses those. Pausing the
// replicas would not do: they would find the writes in their socket buffers.
//
// The primary must fail within ten times the [DetectionTime]. After that, Redis considers the
// replicas too old for a promotion. A planned failover of a Cluster needs replication.
func (s *Server) StopReplication(t testing.TB) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		if err := s.order(ctx, "ACL", "SETUSER", replicationUser, "off"); err != nil {
			return err
		}
		reply, err := s.send(ctx, "CLIENT", "KILL", "USER", replicationUser)
		if err == nil && reply == "0" {
			err = fmt.Errorf("testbed: stop replication: the server at %s has no replicas", s.addr)
		}
		return err
	})
}

// revive restarts the servers that were killed.
func revive(ctx context.Context, servers []*Server) error {
	for _, s := range servers {
		if s.inst.exited(ctx) {
			if err := s.Fault().Restart(ctx, true); err != nil {
				return err
			}
		}
	}
	return nil
}

// allowReplication undoes StopReplication. After a partition, a server may be busy with all that was held back.
func allowReplication(ctx context.Context, servers []*Server) error {
	for _, s := range servers {
		allow := func() error { return s.order(ctx, "ACL", "SETUSER", replicationUser, "on") }
		if err := poll(ctx, "a server to admit replicas", allow); err != nil {
			return err
		}
	}
	return nil
}

// replicationState is the reply to INFO replication.
type replicationState map[string]string

func (s *Server) replication(ctx context.Context) (replicationState, error) {
	reply, err := s.send(ctx, "INFO", "replication")
	return infoFields(reply), err
}

func (r replicationState) isPrimary() bool { return r["role"] == "master" }

func (r replicationState) follows(primary *Server) bool {
	return net.JoinHostPort(r["master_host"], r["master_port"]) == primary.addr
}

func (r replicationState) offset() int64 {
	n, _ := strconv.ParseInt(r["master_repl_offset"], 10, 64) // each server reports this number
	return n
}

// streams reports whether a primary sends its writes to the replica. After a full
// synchronization, the replica says so earlier than the primary.
func (r replicationState) streams(replica *Server) bool {
	for _, value := range r {
		if strings.Contains(value, fmt.Sprintf(",port=%d,state=online", replica.spec.port)) {
			return true
		}
	}
	return false
}

// waitReplicated waits until the replicas have all that the primary has written before the call.
func waitReplicated(ctx context.Context, primary *Server, replicas ...*Server) error {
	written, err := primary.replication(ctx)
	if err != nil {
		return err
	}
	return poll(ctx, "replication", func() error {
		source, err := primary.replication(ctx)
		if err != nil {
			return err
		}
		for _, replica := range replicas {
			state, err := replica.replication(ctx)
			switch {
			case err != nil:
				return err
			case !state.follows(primary) || state["master_link_status"] != "up" || !source.streams(replica):
				return fmt.Errorf("%s does not replicate %s", replica.addr, primary.addr)
			case state.offset() < written.offset():
				return fmt.Errorf("%s lags behind %s", replica.addr, primary.addr)
			}
		}
		return nil
	})
}

// poll waits until pending returns nil. Its error says what has not happened yet.
func poll(ctx context.Context, what string, pending func() error) error {
	tick := time.NewTicker(25 * time.Millisecond)
	defer tick.Stop()
	timeout := time.After(startTimeout)
	for {
		err := pending()
		if err == nil {
			return nil
		}
		select {
		case <-tick.C:
			continue
		case <-timeout:
		case <-ctx.Done():
		}
		return fmt.Errorf("testbed: waiting for %s: %w", what, err)
	}
}

// pollServer is poll for a test that waits for a server.
func pollServer(t testing.TB, what string, find func(context.Context) (*Server, error)) (found *Server) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		return poll(ctx, what, func() (err error) {
			found, err = find(ctx)
			return err
		})
	})
	return found
}

func without(servers []*Server, s *Server) []*Server {
	return slices.DeleteFunc(slices.Clone(servers), func(other *Server) bool { return other == s })
}
