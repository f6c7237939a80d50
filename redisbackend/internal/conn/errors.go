package conn

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
)

// String returns the server's addresses. Errors begin with them, since the text of a go-redis
// error may be no more than "context deadline exceeded".
func (c *Conn) String() string {
	switch client := c.Client.(type) {
	case *redis.Client:
		if addr := client.Options().Addr; addr != redisconn.FailoverAddr {
			return addr
		}
	case *redis.ClusterClient:
		if addrs := client.Options().Addrs; len(addrs) > 0 {
			return strings.Join(addrs, ", ")
		}
	}
	return cmp.Or(c.Name, unnamed)
}

// unnamed stands for a server whose address only Sentinels or a wrapper of the client know.
const unnamed = "the server"

// At adds the server's address to err, and to a timeout the failure of the last dial.
func (c *Conn) At(err error) error {
	if strings.Contains(err.Error(), "all sentinels specified in configuration are unreachable") {
		err = sentinelsError{err}
	}
	if redisconn.TimedOut(err) || errors.Is(err, context.Canceled) {
		err = c.Dials.Explain(err)
	}
	if addr := c.String(); addr != unnamed {
		return fmt.Errorf("server %s: %w", addr, err)
	}
	return err
}

// A sentinelsError rewords go-redis's error for Sentinels that have named no primary. That has a line for
// each of them, and calls them unreachable even if they have answered.
type sentinelsError struct{ err error }

func (e sentinelsError) Unwrap() error { return e.err }

func (e sentinelsError) Error() string {
	_, list, _ := strings.Cut(e.err.Error(), "unreachable: ")
	answers := strings.Split(strings.ReplaceAll(list, redis.Nil.Error(), "no primary has this name"), "\n")
	slices.Sort(answers)
	answers = slices.Compact(answers)
	if strings.Contains(list, "NOAUTH") || strings.Contains(list, "WRONGPASS") {
		answers = append(answers, "Sentinels have their own credentials: in a URL, sentinel_user and sentinel_password")
	}
	return "no Sentinel has named the primary: " + strings.Join(answers, "; ")
}

// Failure adds the server's address to err. If retrying cannot fix err, Failure returns a
// driver.PermanentError. It also looks for a new primary: after a refusal of writes, and in a Cluster.
func (c *Conn) Failure(err error) error {
	if err == nil {
		return nil
	}
	if sentinelDropped(c.Client, err) {
		err = errSentinelDropped
	}
	if redisconn.WritesStopped(err) {
		c.successor.start(c.closed)
	} else if c.shards != nil && !errors.Is(err, context.Canceled) && !redisconn.Permanent(err) {
		c.shards.Reload() // also after an answer: a primary that is cut off says CLUSTERDOWN
	}
	return redisconn.Classify(c.At(err))
}
