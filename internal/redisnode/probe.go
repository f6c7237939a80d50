package redisnode

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

var probeScript = redisconn.NewScript(lua("probe.lua"))

// A Report is the result of Probe for a server that can be used.
type Report struct {
	Warnings      []string // settings that endanger locks
	RunID         string   // identifies the server process; empty if the server does not say
	ReplicationID string   // see ReplicationID; empty if the server does not say

	Version     Version
	HasReplicas bool
	StopsItself bool // it refuses the writes of scripts once it has lost its replicas

	info  Info // nil if the server refuses INFO
	inUse bool // the prefix has a version key

	// Standalone is true if the server says that it is not in a Cluster. The client may still be a
	// ClusterClient, as that of redis.NewFailoverClusterClient is.
	Standalone bool

	// Single is true if INFO has described one server that has all keys. Proxies that spread keys
	// over several servers leave out some of the fields that say so.
	Single bool
}

// Probe checks the server's version and role. It also tries all commands that the scripts
// need, so that no client acquires a lock that it cannot release. If all commands work, Probe
// writes wire, a version like "redis 1", to the version key of the prefix. It returns an error
// if the key already contains another version.
//
// more lists commands that only this backend needs, each with the arguments after its key, such
// as "HGET field".
func Probe(ctx context.Context, c redis.UniversalClient, l Layout, wire string, more ...string) (Report, error) {
	var r Report
	cluster, isCluster := c.(*redis.ClusterClient)
	primary := c
	if isCluster {
		node, err := redisconn.PrimaryOf(ctx, cluster, l.Version())
		if err != nil {
			return r, l.advise(err, r.Version, isCluster, more)
		}
		primary = node
	}
	switch info, err := readInfo(ctx, primary, l); {
	case err == nil:
		if r, err = info.Check(c); err != nil {
			return r, err
		}
		r.info = info
		if isCluster && r.Standalone {
			if err := checkSlots(ctx, cluster); err != nil {
				return r, err
			}
		}
	case redisconn.Refused(err):
		r.Warnings = []string{"the server refuses INFO, so its version, role and maxmemory-policy were not checked"}
	case redisconn.Disconnected(err) && redisconn.ClosesAtHello(ctx, primary):
		return r, redisconn.Permanentf("the server answers PING, but closes the connection at HELLO, as twemproxy does; " +
			"go-redis begins each connection with HELLO, so connect to Redis itself")
	default:
		return r, l.advise(err, r.Version, isCluster, more)
	}

	write := wire
	if l.Visitor {
		write = ""
	}
	version, err := l.try(ctx, c, r.Version, []string{l.Version(), l.Probe()}, write, isCluster && !r.Standalone, more)
	r.inUse = version == wire
	if err == nil && version != wire && version != write {
		err = redisconn.Permanentf("prefix %q is in use by version %.100q, but this client has version %q; use another Prefix, or stop all clients and delete the key %q", l.Prefix, version, wire, l.Version())
	}
	return r, err
}

// ProbeShard tries the commands of Probe on one primary of a Cluster, since each has its own users.
// It leaves nothing behind.
func ProbeShard(ctx context.Context, c *redis.ClusterClient, primary string, v Version, l Layout, more ...string) error {
	for bucket := range Buckets {
		key := l.keyIn(bucket, "probe", "")
		node, err := c.MasterForKey(ctx, key)
		if err != nil {
			return err
		}
		if node.Options().Addr == primary {
			_, err := l.try(ctx, c, v, []string{key, key}, "", true, more)
			return err
		}
	}
	return nil // it has no locks
}

// try runs probe.lua, and returns the content of the version key.
func (l Layout) try(ctx context.Context, c redis.UniversalClient, v Version, keys []string, wire string, inCluster bool, more []string) (string, error) {
	// Locks need both commands: EVALSHA, and EVAL because the server may forget scripts.
	args := []any{wire, redisconn.PublishCommand(inCluster && v.HasShardedChannels())}
	for _, command := range v.commands(more) {
		args = append(args, command)
	}
	var eval, evalSha *redis.Cmd
	redisconn.SkipClosed(c, func() error {
		p := c.Pipeline()
		eval, evalSha = probeScript.Eval(ctx, p, keys, args...), probeScript.EvalSha(ctx, p, keys, args...)
		redisconn.Exec(ctx, p)
		return eval.Err()
	})
	reply := redisconn.ReplyTo(eval)
	version, ok := reply.Value.(string)
	err := cmp.Or(reply.Err, redisconn.ReplyTo(evalSha).Err)
	if failed, _ := reply.Value.([]any); len(failed) > 0 {
		err = fmt.Errorf("the server refuses %v", failed)
	}
	switch _, isCluster := c.(*redis.ClusterClient); {
	case redisconn.WrongType(err):
		return "", Conflict(keys[0])
	case err != nil:
		return "", l.advise(err, v, isCluster, more)
	case !ok:
		return "", redisconn.Unexpected(reply.Value)
	}
	return version, nil
}

// advise classifies an error of Probe, and says what to do if the server refuses a command.
func (l Layout) advise(err error, v Version, cluster bool, more []string) error {
	switch err = redisconn.WithoutArgs(err); {
	case redisconn.Forbidden(err):
		return redisconn.Permanentf("%w; locks need a user with the ACL rules %s", err, l.rules(v, cluster, more))
	case strings.Contains(err.Error(), "unknown command 'sentinel'"), strings.Contains(err.Error(), "unknown command `sentinel`"):
		return redisconn.Permanentf("the server is no Sentinel; for a Redis server, use redis://, with TLS rediss://")
	case strings.Contains(err.Error(), "cluster support disabled"):
		return errNoCluster
	case strings.Contains(err.Error(), "broken pipe"): // go-redis drops the server's reason, unless the client is from a URL
		return redisconn.Classify(fmt.Errorf("%w (the server has closed the connection, as it does at maxclients)", err))
	case redisconn.Disabled(err) && v == Version{} && needsVersion(err):
		return redisconn.Permanentf("%w; on a Redis that is too old for this command, locks need INFO to learn its version: add the ACL rule +info, or update the server", err)
	case redisconn.Disabled(err):
		return redisconn.Permanentf("%w; locks need this command, but the server or its provider has disabled it: enable it, or use another server", err)
	}
	return redisconn.Classify(err)
}

// needsVersion reports whether err names a command that Probe leaves out if it knows that the server is too old for it.
func needsVersion(err error) bool {
	return strings.Contains(err.Error(), "HRANDFIELD: ") || strings.Contains(err.Error(), "SPUBLISH: ")
}

// checkSlots returns an error unless c, whose server is in no Cluster, sends all slots to one primary.
// Otherwise no server could tell a client that it has come to the wrong one.
func checkSlots(ctx context.Context, c *redis.ClusterClient) error {
	load := c.Options().ClusterSlots
	if load == nil { // the server only acts like a Cluster, as miniredis does
		if len(c.Options().Addrs) > 1 { // each may claim all slots, and go-redis believes any one
			return errNoCluster
		}
		load = func(ctx context.Context) ([]redis.ClusterSlot, error) { return c.ClusterSlots(ctx).Result() } //nolint:staticcheck // go-redis routes by this command
	}
	slots, err := load(ctx)
	if err != nil || len(slots) == 1 && slots[0].Start == 0 && slots[0].End == 16383 {
		return redisconn.Classify(err)
	}
	return errNoCluster
}

var errNoCluster = redisconn.Permanentf("the server is not in a Redis Cluster: use a redis:// URL, or pass a redis.Client")
