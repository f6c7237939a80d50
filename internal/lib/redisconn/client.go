package redisconn

import (
	"context"
	"errors"
	"reflect"

	"github.com/redis/go-redis/v9"
)

// FailoverAddr is the address that go-redis sets for all clients that use Sentinel.
const FailoverAddr = "FailoverClient"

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
	default:
		if wrapsRing(c) {
			return errRing
		}
	}
	if missing {
		return errors.New("must not be nil")
	}
	return nil
}

var errRing = errors.New("must not be a Ring: when a server does not answer, a Ring moves its locks to another server, and two clients can hold the same lock")

// wrapsRing reports whether c passes its calls to a Ring. A wrapper hides the type, but only a
// Ring refuses a subscription without channels. The other clients do not even connect for one.
//
// Up to go-redis 9.23 the refusal is a panic. Later it is an error in a private field. The methods that
// return this error would make the other clients connect.
func wrapsRing(c redis.UniversalClient) (ring bool) {
	defer func() { ring = recover() == "at least one channel is required" || ring }()
	ps := c.Subscribe(context.Background())
	defer ps.Close()
	refusal := reflect.ValueOf(ps).Elem().FieldByName("stickyErr")
	return refusal.IsValid() && !refusal.IsZero()
}
