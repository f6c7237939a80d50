package redisnode

import (
	"context"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/redisconn"
)

// Info contains the fields of a reply to INFO.
type Info map[string]string

// ParseInfo reads a reply to INFO.
func ParseInfo(text string) (Info, error) {
	if !strings.Contains(text, ":") {
		return nil, fmt.Errorf("INFO: %w", redisconn.Unexpected(text))
	}
	field := make(Info)
	for line := range strings.Lines(text) {
		k, v, _ := strings.Cut(strings.TrimSpace(line), ":")
		field[k] = v
	}
	return field, nil
}

// readInfo asks a primary for INFO. The error for a replica is not permanent: during a failover,
// the server may be about to be promoted, or the address about to point to another server.
func readInfo(ctx context.Context, c redis.Cmdable, l Layout, sections ...string) (_ Info, err error) {
	var text string
	redisconn.SkipClosed(c, func() error {
		text, err = c.Info(ctx, sections...).Result()
		return err
	})
	if err != nil {
		return nil, err
	}
	return parsePrimaryInfo(ctx, c, l, text)
}

// parsePrimaryInfo is readInfo for a reply that c has already given.
func parsePrimaryInfo(ctx context.Context, c redis.Cmdable, l Layout, text string) (Info, error) {
	field, err := ParseInfo(text)
	if field["role"] == "slave" {
		c.Del(ctx, l.Probe()) // go-redis gives up a connection to a replica only after a refused write
		return nil, fmt.Errorf("the server is a replica of %.255s:%.10s: locks need the primary, so unless a failover is under way, use an address that follows it", field["master_host"], field["master_port"])
	}
	return field, err
}

// ReplicationID returns the replication ID of a primary, which names the history of its data. It changes
// when the server starts or is promoted. It is empty if the server does not say.
func ReplicationID(ctx context.Context, c redis.Cmdable, l Layout) (string, error) {
	field, err := readInfo(ctx, c, l, "replication")
	if redisconn.Refused(err) {
		return "", nil
	}
	return field["master_replid"], err
}

// Check returns an error if c cannot keep locks on the server.
func (field Info) Check(c redis.UniversalClient) (r Report, err error) {
	r.RunID, r.ReplicationID, r.Standalone = field["run_id"], field["master_replid"], field["cluster_enabled"] != "1"
	r.Single = field["cluster_enabled"] == "0" && r.RunID != "" && r.ReplicationID != ""
	r.Version = field.Version()
	r.HasReplicas = field["connected_slaves"] != "" && field["connected_slaves"] != "0"
	r.StopsItself = field["min_slaves_good_slaves"] != "" && !r.Version.ScriptsIgnoreMinReplicas()
	if field["redis_mode"] == "sentinel" || field["server_mode"] == "sentinel" { // the second is Valkey's
		return r, redisconn.Permanentf("the server is a Sentinel: use a URL such as redis+sentinel://host/mymaster, with TLS rediss+sentinel://, or redis.NewFailoverClient")
	}
	if field["garnet_version"] != "" {
		return r, redisconn.Permanentf("the server is Garnet, whose scripts are not atomic by default, so a lock could get two holders: use Redis or Valkey")
	}
	if field["role"] == "active-replica" {
		return r, redisconn.Permanentf("the server is an active replica of KeyDB, and each of these would grant a lock on its own: set `active-replica no`, and use the primary")
	}
	if err := r.Version.Check(); err != nil {
		return r, err
	}
	if cluster, _ := c.(*redis.ClusterClient); !r.Standalone && cluster == nil {
		return r, redisconn.Permanentf("the server is a node of a Redis Cluster: use a redis+cluster:// URL, with TLS rediss+cluster://, or pass a *redis.ClusterClient, not a %T", c)
	}
	for _, f := range field.Flaws() {
		r.Warnings = append(r.Warnings, f.Text+"; "+f.Fix)
	}
	return r, nil
}

// Flaws returns a warning for each way in which the server differs from what locks assume.
func (field Info) Flaws() (findings []admin.Finding) {
	warn := func(topic, text, fix string) {
		findings = append(findings, admin.Finding{Topic: topic, Level: admin.Warning, Text: text, Fix: fix})
	}
	if field["min_slaves_good_slaves"] != "" && field.Version().ScriptsIgnoreMinReplicas() {
		warn("version", "before Redis 6.0.17 and from 6.2.0 to 6.2.6, scripts ignore min-replicas-to-write, so that setting does not stop a primary that is cut off from granting locks", "update the server")
	}
	if field["slave_read_only"] == "0" {
		warn("replicas", "replicas accept writes, so a primary that was demoted goes on renewing locks", "set `replica-read-only yes` on all servers")
	}
	return findings
}

// Eviction judges the maxmemory-policy. copies says whether clients keep copies of locks and marks.
func (field Info) Eviction(copies bool) admin.Finding {
	const topic, fix = "eviction", "set `maxmemory-policy noeviction`; a full server then refuses the writes of all its users, so move the locks instead if it is a cache"
	switch policy := field["maxmemory_policy"]; {
	case policy == "":
		return admin.Unknown.Finding(topic, "the server does not say whether it evicts keys").
			WithFix("as an administrator, check that `CONFIG GET maxmemory-policy` says noeviction")
	case policy == "noeviction":
		return admin.OK.Finding(topic, "maxmemory-policy is noeviction")
	case copies && strings.HasPrefix(policy, "volatile-"):
		return admin.OK.Finding(topic, "maxmemory-policy is %.40s, which does not evict the copies of locks and marks", policy)
	case field["maxmemory"] == "0":
		return admin.Note.Finding(topic, "maxmemory-policy is %.40s, which is harmless only while there is no maxmemory", policy).WithFix(fix)
	case copies:
		return admin.Warning.Finding(topic, "maxmemory-policy is %.40s: when memory runs out, the server may evict locks and marks "+
			"with their copies, so that all locks pause, and Once and Repeat fail", policy).WithFix("set `maxmemory-policy volatile-lru` or `noeviction`")
	default:
		return admin.Warning.Finding(topic, "maxmemory-policy is %.40s: when memory runs out, the server may evict held locks "+
			"and the marks of finished jobs, so that a lock gets two holders or a job runs again", policy).WithFix(fix)
	}
}
