// Package redistools audits Redis servers, and counts and wipes keys, for distlock's tools. Locks do not need it.
package redistools

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
)

// A Server is what one server tells an audit about itself.
type Server struct {
	addr        string
	info        redisnode.Info    // empty if the server refuses INFO
	config      map[string]string // lacks what the server does not tell
	clock       *clockReading     // nil if the server refuses TIME
	noSubscribe bool

	Limits
}

// Limits say what the user of a quarantine may not do on a server. A Client finds that out at its first call.
type Limits struct {
	Blind bool // scripts may not call INFO
	Bare  bool // the user may not keep copies of locks and marks
}

// A clockReading says that a server's clock is ahead of ours by at least low and at most high.
type clockReading struct{ low, high time.Duration }

// auditedSettings are asked for by name, since the other settings include passwords.
var auditedSettings = []string{
	"appendfsync", "no-appendfsync-on-rewrite", "cluster-node-timeout",
	"min-replicas-to-write", "min-replicas-max-lag",
	"repl-diskless-sync", "repl-diskless-sync-delay", "repl-diskless-sync-max-replicas",
}

// Examine reads the state of a primary or a replica. A refused command is no error.
func Examine(ctx context.Context, addr string, c redis.UniversalClient, l redisnode.Layout) (*Server, error) {
	s := &Server{addr: addr, config: map[string]string{}}
	text, err := c.Info(ctx).Result()
	if err == nil {
		s.info, err = redisnode.ParseInfo(text)
	}
	if err != nil && !redisconn.Refused(err) {
		return nil, redisconn.Classify(err)
	}

	p := c.Pipeline()
	var replies []*redis.MapStringStringCmd
	for _, name := range auditedSettings {
		replies = append(replies, p.ConfigGet(ctx, name))
	}
	redisconn.Exec(ctx, p)
	for i, name := range auditedSettings {
		s.config[name] = replies[i].Val()[name]
	}

	sent := time.Now()
	if now, err := c.Time(ctx).Result(); err == nil {
		s.clock = &clockReading{time.Until(now), now.Sub(sent)}
	}

	ps := c.Subscribe(ctx, l.Probe())
	defer ps.Close()
	_, err = redisconn.Receive(ctx, ps, 0)
	s.noSubscribe = redisconn.Refused(err)
	return s, nil
}

func (s *Server) String() string { return s.addr }

// Version returns the server's version.
func (s *Server) Version() redisnode.Version { return s.info.Version() }

// Replicas returns the number of connected replicas.
func (s *Server) Replicas() (n int, known bool) {
	if n, err := strconv.Atoi(s.info["connected_slaves"]); err == nil && n >= 0 {
		return n, true
	}
	return 0, false
}

// NeededReplicas returns the number of replicas without which the server refuses writes. INFO has its
// field only if both min-replicas-to-write and min-replicas-max-lag are set. It does not tell the
// number, which is then 1 unless CONFIG GET tells more.
func (s *Server) NeededReplicas() (n int, known bool) {
	n, err := strconv.Atoi(s.config["min-replicas-to-write"])
	switch {
	case s.info["min_slaves_good_slaves"] != "":
		return max(n, 1), true
	case s.info["role"] != "", s.config["min-replicas-max-lag"] == "0":
		return 0, true
	}
	return max(n, 0), err == nil
}

// SyncDelay returns how long the server waits before it sends a replica a full copy of its data.
func (s *Server) SyncDelay() (d time.Duration, known bool) {
	if s.config["repl-diskless-sync"] == "no" || s.config["repl-diskless-sync-max-replicas"] == "1" {
		return 0, true
	}
	return s.Duration("repl-diskless-sync-delay", time.Second)
}

// Duration returns one of the auditedSettings, which counts in this unit.
func (s *Server) Duration(setting string, unit time.Duration) (d time.Duration, known bool) {
	n, err := strconv.ParseUint(s.config[setting], 10, 31)
	return time.Duration(n) * unit, err == nil
}

// Audit judges what matters on every kind of deployment. q is the client's quarantine.
func Audit(servers []*Server, q quarantine.Policy) []admin.Finding {
	findings := admin.Merge(servers, func(s *Server) []admin.Finding {
		findings := []admin.Finding{version(s.info), s.eviction(q), s.persistence(q)}
		if s.Blind && q.Length > 0 {
			findings = append(findings, admin.Note.Finding("quarantine", "scripts may not call INFO, so each lock takes another round trip, "+
				"and an old primary may grant a lock that has expired only there"))
		}
		findings = append(findings, s.info.Flaws()...)
		if _, known := s.Replicas(); !known {
			findings = append(findings, admin.Unknown.Finding("replicas", "the server does not say whether it has any; a promoted one may lack locks").
				WithFix("as an administrator, run `INFO replication`"))
		}
		if almostFull(s.info) {
			findings = append(findings, admin.Warning.Finding("memory", "over 90 %% of maxmemory is in use; at the limit, the server refuses new locks").
				WithFix("raise maxmemory, or remove data"))
		}
		if s.noSubscribe {
			findings = append(findings, admin.Note.Finding("waiting", "the server refuses SUBSCRIBE, so waiters poll, and get a lock up to 200 ms late").
				WithFix("add the ACL rule `+@pubsub`"))
		}
		return findings
	})
	if len(servers) > 1 { // the time of a single server matters only when it jumps
		findings = append(findings, clocks(servers))
	}
	return findings
}

func version(field redisnode.Info) admin.Finding {
	switch {
	case field["valkey_version"] != "": // its redis_version is always 7.2.4
		return admin.OK.Finding("version", "Valkey %.40s", field["valkey_version"])
	case field["redis_version"] == "":
		return admin.Unknown.Finding("version", "the server does not say; locks then need Redis 6.2, or 7.0 in a Cluster").
			WithFix("add the ACL rule `+info`, or run `INFO server` as an administrator")
	}
	v := field.Version()
	if err := v.Check(); err != nil {
		return admin.Failure.Finding("version", "%v", err).WithFix("update the server")
	}
	if v.Limited() {
		return admin.Note.Finding("version", "Redis %.40s has exclusive locks and marks, but no shared locks", field["redis_version"]).
			WithFix("update to Redis 6.2.7 or newer if you need them")
	}
	return admin.OK.Finding("version", "Redis %.40s", field["redis_version"])
}

// almostFull reports whether a server that does not evict is close to its memory limit.
func almostFull(field redisnode.Info) bool {
	number := func(name string) float64 {
		n, _ := strconv.ParseFloat(field[name], 64)
		return n
	}
	used, limit := number("used_memory")-number("mem_not_counted_for_evict"), number("maxmemory")
	return field["maxmemory_policy"] == "noeviction" && limit > 0 && used > 0.9*limit
}

// UseQuarantine is the fix for what only a client without a quarantine suffers.
const UseQuarantine = "remove `quarantine=0` from the URL of all clients"

func (s *Server) eviction(q quarantine.Policy) admin.Finding {
	f := s.info.Eviction(q.Length > 0 && !s.Bare)
	switch {
	case s.info.Eviction(true).Level == f.Level: // copies would not help
		return f
	case s.Bare:
		return f.WithFix("add the ACL rules `+hset +hget +hdel +zadd +zrange +zrem`, so that locks and marks get copies")
	}
	return f.WithFix("%s, or %s", UseQuarantine, f.Fix)
}

func (s *Server) persistence(q quarantine.Policy) admin.Finding {
	const topic = "persistence"
	var cause, fix string
	price := "syncing slows all users of the server"
	switch aof, fsync := s.info["aof_enabled"], s.config["appendfsync"]; {
	case aof == "0":
		cause, fix = "appendonly is off, so a restart", "`appendonly yes` and `appendfsync always`"
		price += "; turn appendonly on with CONFIG SET and let its rewrite end, since a restart with only the file changed loses all data"
	case fsync != "" && fsync != "always":
		cause, fix = "appendfsync is "+fsync+", so a crash of the machine", "`appendfsync always`"
	case s.config["no-appendfsync-on-rewrite"] == "yes":
		cause, fix = "no-appendfsync-on-rewrite is on, so a crash of the machine", "`no-appendfsync-on-rewrite no`"
	case aof == "1" && fsync == "always":
		return admin.OK.Finding(topic, "appendonly is on, and appendfsync is always")
	default:
		text := "the server does not say whether each write goes to disk"
		if q.Length > 0 {
			text += "; with the quarantine, only holds and the marks of finished jobs depend on that"
		}
		return admin.Unknown.Finding(topic, "%s", text).
			WithFix("as an administrator, check that `CONFIG GET append*` says appendonly yes and appendfsync always")
	}
	if q.Length > 0 {
		return admin.Note.Finding(topic, "%.80s can lose holds and the marks of finished jobs; the quarantine protects other locks", cause).WithFix("set %s; %s", fix, price)
	}
	return admin.Warning.Finding(topic, "%.80s can lose held locks, which then get a second holder", cause).
		WithFix("%s, or set %s; %s", UseQuarantine, fix, price)
}

// ClockSpread returns the least by which the clocks of two servers differ, whatever the delays of
// the network were.
func ClockSpread(servers []*Server) (spread time.Duration) {
	for _, a := range servers {
		for _, b := range servers {
			if a.clock != nil && b.clock != nil {
				spread = max(spread, a.clock.low-b.clock.high)
			}
		}
	}
	return spread
}

func clocks(servers []*Server) admin.Finding {
	const topic, tolerance = "clocks", time.Second
	if slices.ContainsFunc(servers, func(s *Server) bool { return s.clock == nil }) {
		return admin.Unknown.Finding(topic, "not all servers tell their time").WithFix("compare `TIME` on all servers")
	}
	spread := ClockSpread(servers)
	if spread <= tolerance {
		return admin.OK.Finding(topic, "the servers agree within %v", tolerance)
	}
	byClock := func(a, b *Server) int { return cmp.Compare(a.clock.low, b.clock.low) }
	return admin.Warning.Finding(topic, "%v is %v behind %v: tokens can fall when a server is lost, and a step forward ends leases early",
		slices.MinFunc(servers, byClock), spread.Round(100*time.Millisecond), slices.MaxFunc(servers, byClock)).
		WithFix("synchronize the clocks; step them only while no lock is held")
}
