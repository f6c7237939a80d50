package redisconn

import "github.com/redis/go-redis/v9/maintnotifications"

// maintenanceConfig returns the settings for the notifications with which a service such as Redis Cloud moves
// connections before maintenance. With them, a connection moves to the address of its URL again.
//
// By default, go-redis asks the service for a new address. To choose its kind, redis.NewClient looks up the host's
// name, and waits up to 2 s for that.
func maintenanceConfig() *maintnotifications.Config {
	return &maintnotifications.Config{EndpointType: maintnotifications.EndpointTypeNone}
}
