// Package redisconn talks to Redis through go-redis, for redisbackend and redlockbackend. It knows no keys or values.
//
//   - url.go makes clients from URLs, with their logins and pools. A [Locator] finds the primary behind Sentinels.
//   - script.go runs scripts, and errors.go classifies their errors.
//   - retry.go lists all layers that repeat a request, and [Sends] counts the copies.
//   - A [Subscriber] keeps subscriptions alive.
package redisconn
