package redisnode

import (
	"fmt"
	"strings"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisconn"
)

// A quarantine goes by the server's replication ID. run_id would miss a promotion, and the uptime a flush
// too.

var (
	// QuarantineSource defines a Lua function for the scripts that grant locks.
	QuarantineSource = lua("quarantine.lua")
	// TakeoverSource defines the Lua functions with which an old primary keeps expired locks closed.
	TakeoverSource = lua("takeover.lua")
)

// A Quarantine is the time for which a server that may have lost writes grants no locks. Zero
// means none. The scripts enforce it, so it also binds a client that has just started.
//
// Each bucket has its own record of the server, since a script may use only one slot of a Cluster.
type Quarantine time.Duration

// Check returns an error unless a backend with these capabilities can use q.
func (q Quarantine) Check(caps driver.Capabilities) error {
	if d := time.Duration(q); d != 0 && (d < caps.MinTTL || d > caps.MaxTTL) {
		return fmt.Errorf("Options.Quarantine is %v; it must be 0, or between %v and %v", d, caps.MinTTL, caps.MaxTTL)
	}
	return nil
}

// CheckServer returns a permanent error unless q is zero, or a server of this version can have a quarantine.
func (q Quarantine) CheckServer(v Version) error {
	if q == 0 {
		return nil
	}
	return v.Require("a quarantine")
}

// Milliseconds returns q for the scripts.
func (q Quarantine) Milliseconds() int64 { return time.Duration(q).Milliseconds() }

// Limit returns caps with the longest TTL that q outlasts.
func (q Quarantine) Limit(caps driver.Capabilities) driver.Capabilities {
	if q > 0 {
		caps.MaxTTL = time.Duration(q).Truncate(time.Millisecond)
	}
	return caps
}

// Explain names the option in an error of distlock.New that Limit has caused.
func (q Quarantine) Explain(err error) error {
	limit := q.Limit(driver.Capabilities{}).MaxTTL
	if q > 0 && err != nil && strings.Contains(err.Error(), "at most "+limit.String()) {
		return fmt.Errorf("%w: no TTL, not even the default one, may be longer than Options.Quarantine; set a shorter TTL or a longer quarantine", err)
	}
	return err
}

// A QuarantineError is the refusal of a server in quarantine. It does not match driver.ErrHeld:
// probably nobody has the lock, so TryDo must not skip its work silently.
type QuarantineError struct {
	Left  time.Duration
	Began bool // with this request; the caller should start a QuarantineStarter
}

func (e *QuarantineError) Error() string {
	return fmt.Sprintf("in quarantine for another %v, since the server or the prefix is new, or the server was restarted, flushed or promoted", e.Left)
}

// ParseQuarantine returns the error for the reply {"quarantine", milliseconds, began}, and nil for
// any other reply.
func ParseQuarantine(reply []any) *QuarantineError {
	if len(reply) != 3 || reply[0] != "quarantine" {
		return nil
	}
	left, ok1 := reply[1].(int64)
	began, ok2 := reply[2].(int64)
	if !ok1 || !ok2 {
		return nil
	}
	return &QuarantineError{Left: redisconn.TimeLeft(left), Began: began == 1}
}
