// Package redisnode describes the locks on one Redis server, for redisbackend and redlockbackend: the keys
// and values, the scripts that both use, the quarantine, and the check of a server.
package redisnode
