package redlockbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/redlockbackend/internal/conn"
)

const (
	// Two round trips to a majority of the nodes, and the margin for clock drift, would leave
	// little of a shorter TTL.
	minTTL = 100 * time.Millisecond
	maxTTL = 10 * 365 * 24 * time.Hour
)

var capabilities = driver.Capabilities{
	Backend:    "redlock",
	Fencing:    true,
	LockTTL:    true,
	Push:       true,
	Inspect:    true,
	Marks:      true,
	List:       true,
	MinTTL:     minTTL,
	MaxTTL:     maxTTL,
	TTLQuantum: time.Millisecond,
	Prompt:     true,
}

// backend implements driver.Driver and the optional interfaces that are listed below.
type backend struct {
	group         *conn.Group
	quorum, spare int                     // those of the group
	owned         []redis.UniversalClient // Close closes them
	scoped        bool                    // Wipe is allowed
	id            string                  // names the driver's inboxes
	layout        redisnode.Layout
	opt           Options
	clock         func() time.Time // used only to propose numbers
	warn          func(error)
	subscriptions subscriptions
	prechecks     redisnode.Prechecks
	orphans       []orphans          // by the index of the node
	guards        []*redisnode.Guard // likewise
	clocks        []clocks           // likewise
}

var (
	_ driver.BatchRenewer  = (*backend)(nil)
	_ driver.Notifier      = (*backend)(nil)
	_ driver.Warner        = (*backend)(nil)
	_ driver.Extender      = (*backend)(nil)
	_ driver.Poller        = (*lock)(nil)
	_ optional.BatchReader = (*backend)(nil)
	_ optional.Doubter     = (*backend)(nil)
	_ optional.Pinger      = (*backend)(nil)
	_ optional.Quarantiner = (*backend)(nil)
	_ optional.Recoverer   = (*backend)(nil)
)

// OnWarning implements driver.Warner.
func (b *backend) OnWarning(warn func(error)) { b.warn = warn }

func (b *backend) Capabilities() driver.Capabilities { return capabilities }

// Quarantine implements optional.Quarantiner.
func (b *backend) Quarantine() quarantine.Policy { return b.guards[0].Policy }

// OnHolding implements optional.Quarantiner.
func (b *backend) OnHolding(holding func() bool) {
	for _, g := range b.guards {
		g.Holding = holding
	}
}

// OnDoubt implements optional.Doubter.
func (b *backend) OnDoubt(recheck func()) {
	for _, g := range b.guards {
		g.Recheck = recheck
	}
}

// MayRecover reports whether the eviction policy may be changed, or the program's client of a failed node may get new
// credentials. distlock.Open knows the latter for a URL.
func (b *backend) MayRecover(err error) bool {
	q, ok := errors.AsType[*QuorumError](err)
	return errors.Is(err, redisnode.ErrMarksEvicted) || ok && b.owned == nil && slices.ContainsFunc(q.Failed, func(e NodeError) bool {
		return redisconn.RotationOf(b.group.Nodes[e.Index].Client).MayRecover(e)
	})
}

// Check succeeds if a majority of the nodes can be used. Nodes that fail the check are checked
// again before their next request.
func (b *backend) Check(ctx context.Context) error {
	round := conn.Ask(ctx, b.group, func(context.Context, *conn.Node) (bool, error) {
		return true, nil // Ask has checked the node
	})
	round.Timeout = conn.CheckTimeout
	usable := count(ctx, round, nil)
	for _, f := range usable.failed {
		if errors.Is(f.Err, conn.ErrSameServer) {
			return &driver.PermanentError{Err: nodeError(f)}
		}
	}
	if !b.won(usable) {
		return b.noQuorum("check", usable)
	}
	for _, f := range usable.failed {
		b.warn(nodeError(f))
	}
	return nil
}

// probe fails if n cannot keep locks, and warns of settings that endanger them.
func (b *backend) probe(ctx context.Context, n *conn.Node) (conn.Server, error) {
	report, err := b.guards[n.Index].Probe(ctx, formatVersion)
	if err != nil {
		return conn.Server{}, err
	}
	if report.HasReplicas {
		report.Warnings = append(report.Warnings, replicaWarning)
	}
	for _, w := range report.Warnings {
		b.warn(fmt.Errorf("%s: %s", n.Name, w))
	}
	return conn.Server{RunID: report.RunID, Single: report.Single}, nil
}

// Close waits briefly for requests that are still running, such as a release on the slower nodes.
func (b *backend) Close(ctx context.Context) error {
	for _, g := range b.guards {
		g.Close(ctx)
	}
	return errors.Join(b.group.Close(ctx), closeClients(b.owned))
}

// String names the servers in the errors of package distlock.
func (b *backend) String() string {
	addrs := make([]string, len(b.group.Nodes))
	for i, n := range b.group.Nodes {
		addrs[i] = n.Addr
	}
	return strings.Join(addrs, ",")
}
