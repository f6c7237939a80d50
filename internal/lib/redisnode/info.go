package redisnode

import (
	"context"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/lib/admin"
)

// info contains the fields of a reply to INFO.
type info map[string]string

func parseInfo(text string) (info, error) {
	if !strings.Contains(text, ":") {
		return nil, fmt.Errorf("INFO: %w", Unexpected(text))
	}
	field := make(info)
	for line := range strings.Lines(text) {
		k, v, _ := strings.Cut(strings.TrimSpace(line), ":")
		field[k] = v
	}
	return field, nil
}

// readInfo asks a primary for INFO. The error for a replica is not permanent: during a failover,
// the server may be about to be promoted, or the address about to point to another server.
func readInfo(ctx context.Context, c redis.Cmdable, l Layout, sections ...string) (info, error) {
	text, err := c.Info(ctx, sections...).Result()
	if err != nil {
		return nil, err
	}
	return parsePrimaryInfo(ctx, c, l, text)
}

// parsePrimaryInfo is readInfo for a reply that c has already given.
func parsePrimaryInfo(ctx context.Context, c redis.Cmdable, l Layout, text string) (info, error) {
	field, err := parseInfo(text)
	if field["role"] == "slave" {
		c.Del(ctx, l.probe()) // go-redis gives up a connection to a replica only after a refused write
		return nil, fmt.Errorf("the server is a replica of %.255s:%.10s: locks need the primary", field["master_host"], field["master_port"])
	}
	return field, err
}

func refusesInfo(err error) bool { return says(err, forbiddenTexts) || says(err, disabledTexts) }

// History returns the replication ID of a primary, which names the history of its data. It changes
// when the server starts or is promoted. It is empty if the server does not say.
func History(ctx context.Context, c redis.Cmdable, l Layout) (string, error) {
	field, err := readInfo(ctx, c, l, "replication")
	if refusesInfo(err) {
		return "", nil
	}
	return field["master_replid"], err
}

// check returns an error if c cannot keep locks on the server.
func (field info) check(c redis.UniversalClient) (r Report, err error) {
	r.RunID, r.History, r.Standalone = field["run_id"], field["master_replid"], field["cluster_enabled"] != "1"
	r.Single = field["cluster_enabled"] == "0" && r.RunID != "" && r.History != ""
	r.HasReplicas = field["connected_slaves"] != "" && field["connected_slaves"] != "0"
	if field["redis_mode"] == "sentinel" || field["server_mode"] == "sentinel" { // the second is Valkey's
		return r, permanent("the server is a Sentinel: use a URL such as redis+sentinel://host/mymaster, or redis.NewFailoverClient")
	}
	if err := field.checkVersion(); err != nil {
		return r, err
	}
	if cluster, _ := c.(*redis.ClusterClient); !r.Standalone && cluster == nil {
		return r, permanent("the server is a node of a Redis Cluster: use a redis+cluster:// URL, or pass a *redis.ClusterClient, not a %T", c)
	}
	if f := field.eviction(); f.Level == admin.Warning {
		r.Warnings = append(r.Warnings, f.Text+"; set noeviction")
	}
	for _, f := range field.flaws() {
		r.Warnings = append(r.Warnings, f.Text+"; "+f.Fix)
	}
	return r, nil
}

// flaws returns a warning for each way in which the server differs from what locks assume.
func (field info) flaws() (findings []admin.Finding) {
	warn := func(topic, text, fix string) {
		findings = append(findings, admin.Finding{Topic: topic, Level: admin.Warning, Text: text, Fix: fix})
	}
	if field["min_slaves_good_slaves"] != "" && field.scriptsIgnoreMinReplicas() {
		warn("version", "before Redis 6.2.7, scripts ignore min-replicas-to-write, so that setting does not stop a primary that is cut off from granting locks", "update the server")
	}
	if field["garnet_version"] != "" {
		warn("version", "the server is Garnet, whose scripts are not atomic by default, so a lock can get two holders", "use Redis or Valkey")
	}
	switch {
	case field["role"] == "active-replica":
		warn("replicas", "the server is an active replica of KeyDB: each of these grants locks on its own, so a lock can get two holders", "set `active-replica no`, and use the primary")
	case field["slave_read_only"] == "0":
		warn("replicas", "replicas accept writes, so a primary that was demoted goes on renewing locks", "set `replica-read-only yes` on all servers")
	}
	return findings
}

func (field info) scriptsIgnoreMinReplicas() bool {
	var patch int
	_, err := fmt.Sscanf(field["redis_version"], "6.2.%d", &patch)
	return err == nil && patch < 7
}

func (field info) checkVersion() error {
	var major, minor int
	known, _ := fmt.Sscanf(field["redis_version"], "%d.%d", &major, &minor)
	if known == 2 && (major < 6 || major == 6 && minor < 2) {
		return permanent("the server is Redis %.40s: 6.2 or newer is needed", field["redis_version"])
	}
	return nil
}
