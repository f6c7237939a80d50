package redisconn

import (
	"context"
	"errors"
	"reflect"
	"runtime"
	"strings"

	"github.com/redis/go-redis/v9"
)

// FailoverAddr is the address that go-redis sets for all clients that use Sentinel.
const FailoverAddr = "FailoverClient"

// UsesSentinels reports whether c asks Sentinels for its primary. It is false for a wrapper that hides the options.
func UsesSentinels(c redis.UniversalClient) bool {
	switch c := c.(type) {
	case interface{ Options() *redis.Options }:
		return c.Options().Addr == FailoverAddr
	case interface{ Options() *redis.ClusterOptions }:
		// Only the name of this function tells it from one with which a program lists fixed servers.
		slots := c.Options().ClusterSlots
		return slots != nil && strings.Contains(runtime.FuncForPC(reflect.ValueOf(slots).Pointer()).Name(), ".NewFailoverClusterClient.")
	}
	return false
}

// CheckClient returns an error if the client cannot be used. It sends no request.
func CheckClient(c redis.UniversalClient) error {
	missing := c == nil
	switch c := c.(type) {
	case nil:
	case *redis.Client:
		missing = c == nil
	case *redis.ClusterClient:
		missing = c == nil
	case *redis.Ring:
		return errRing
	case *redis.MultiDBClient:
		return errMultiDB
	default:
		return checkWrapped(c)
	}
	if missing {
		return errors.New("must not be nil")
	}
	return nil
}

var (
	errRing = errors.New("must not be a Ring: when a server does not answer, a Ring moves its locks to another server, and two clients can hold the same lock")

	errMultiDB = errors.New("must not be a MultiDBClient: it can switch to a database that lacks the held locks, and two clients can then hold the same lock; " +
		"to keep the present locks, give every program a client for only the database that is active now, as from redis.NewClient")
)

// checkWrapped returns an error if c passes its calls to a Ring or a MultiDBClient. A wrapper hides the type, but a
// subscription without channels shows it: only a Ring refuses one, and only a MultiDBClient prepares it for several
// databases. No client connects for it.
//
// Both signs are in private fields. The methods that return the refusal would make the other clients connect.
func checkWrapped(c redis.UniversalClient) error {
	ps := c.Subscribe(context.Background())
	if ps == nil {
		return nil
	}
	defer ps.Close()
	has := func(name string) bool {
		field := reflect.ValueOf(ps).Elem().FieldByName(name)
		return field.IsValid() && !field.IsZero()
	}
	switch {
	case has("processorFor"):
		return errMultiDB
	case has("stickyErr"):
		return errRing
	}
	return nil
}
