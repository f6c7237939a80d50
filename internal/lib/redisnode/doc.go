// Package redisnode contains what redisbackend and redlockbackend share: scripts, the names
// of keys, the value of a lock key, the check of a server, and the list of permanent errors.
package redisnode
