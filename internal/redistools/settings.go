package redistools

import (
	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/serverurl"
)

// A Driver is that of redisbackend. It is no admin.Auditor, so that programs need not link the audit of
// Sentinels and Clusters, which is in the command.
type Driver interface {
	// Settings is valid after Check has succeeded.
	Settings() Settings
}

// Settings are what an audit must know of a Driver.
type Settings struct {
	Client     redis.UniversalClient
	Address    string
	Sharded    bool           // the server is a Cluster
	Sentinels  *serverurl.URL // nil unless the client has come from a URL with Sentinels
	Layout     redisnode.Layout
	Quarantine quarantine.Policy
	Blind      bool // scripts may not call INFO
	ReplicaAck int
	Commands   []string // for redisnode.ProbeShard
}
