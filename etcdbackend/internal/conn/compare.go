package conn

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"example.com/distlock/driver"
)

// This file finds out whether all endpoints lead to one cluster. The IDs of clusters cannot tell, since all servers that
// run alone with the default settings have the same one. Nor can the list of members, since one of them may have been
// started again on its own. But only the members of one cluster know each other's leases.

// A silent endpoint delays the first lock by this time, and by a few round trips. It gets extra time if it is probably a
// mistake, because no endpoint has the lease yet, or the one that has it is a cluster of one.
const (
	memberPatience = 200 * time.Millisecond
	extraPatience  = time.Second
)

// probeTTL is that of the lease, which is left to expire.
const probeTTL = 10 * time.Second

// CompareEndpoints returns a permanent error if two endpoints prove to belong to different clusters. It passes over those
// that do not answer.
func (c *Conn) CompareEndpoints(ctx context.Context) error {
	endpoints := c.cli.Endpoints()
	if len(endpoints) < 2 {
		return nil
	}
	lease, err := c.Grant(ctx, probeTTL)
	if OutOfSpace(err) { // it grants no locks either, and operators need their tools there
		return nil
	} else if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx) // closes the connections
	defer cancel()
	home, stranger := c.findLease(ctx, endpoints, int64(lease.ID))
	if home == nil || stranger == nil {
		return ctx.Err()
	}
	// A former leader lacks the leases of its successor, and the lease may have expired. So ask both again.
	confirm, stop := context.WithTimeout(ctx, probeTTL)
	defer stop()
	if c.reachesLeader(confirm, stranger) && c.askForLease(confirm, stranger, int64(lease.ID)) == leaseUnknown &&
		c.askForLease(confirm, home, int64(lease.ID)) == leaseKnown {
		return &driver.PermanentError{Err: fmt.Errorf("etcd at %s and %s belong to different clusters, so a lock could have a holder in each; "+
			"list only the members of one cluster, in all clients at once: the present locks and marks may be in either, "+
			"and distlock list shows those of each; a server runs alone if it was started without --initial-cluster", home.endpoint, stranger.endpoint)}
	}
	return ctx.Err()
}

// alone reports whether the member at r says that its cluster has no others.
func (c *Conn) alone(ctx context.Context, r *route) bool {
	ctx, cancel := context.WithTimeout(ctx, c.timeout())
	defer cancel()
	list := new(pb.MemberListResponse)
	err := c.transport.invoke(ctx, r, pb.Cluster_MemberList_FullMethodName, &pb.MemberListRequest{}, list)
	return err == nil && len(list.Members) == 1
}

// findLease asks all endpoints at once. It returns a route to one that knows the lease, and to one that does not. Either may
// be nil. The routes work until ctx ends.
func (c *Conn) findLease(ctx context.Context, endpoints []string, id int64) (home, stranger *route) {
	type result struct {
		route  *route
		answer leaseAnswer
	}
	results := make(chan result, len(endpoints))
	for _, endpoint := range endpoints {
		go func() {
			cc, err := dialEndpoint(c.cli, endpoint)
			if err != nil {
				results <- result{}
				return
			}
			context.AfterFunc(ctx, func() { cc.Close() })
			r := &route{cc: cc, ctx: ctx, endpoint: endpoint}
			results <- result{r, c.askForLease(ctx, r, id)}
		}()
	}
	silence := time.NewTimer(memberPatience + 4*time.Duration(c.latency.Load()))
	defer silence.Stop()
	for left, extended := len(endpoints), false; left > 0 && (home == nil || stranger == nil); {
		select {
		case r := <-results:
			if left--; r.answer == leaseKnown {
				home = r.route
			} else if r.answer == leaseUnknown {
				stranger = r.route
			}
		case <-silence.C:
			if extended || home != nil && !c.alone(ctx, home) {
				return home, stranger
			}
			extended = true
			silence.Reset(extraPatience)
		case <-ctx.Done():
			return nil, nil
		}
	}
	return home, stranger
}

type leaseAnswer int

const (
	noAnswer leaseAnswer = iota
	leaseKnown
	leaseUnknown
)

func (c *Conn) askForLease(ctx context.Context, r *route, id int64) leaseAnswer {
	reply := new(pb.LeaseTimeToLiveResponse)
	switch err := c.transport.invoke(ctx, r, pb.Lease_LeaseTimeToLive_FullMethodName, &pb.LeaseTimeToLiveRequest{ID: id}, reply); {
	case err != nil:
		return noAnswer
	case reply.GrantedTTL > 0:
		return leaseKnown
	case reply.TTL == -1:
		return leaseUnknown
	}
	return noAnswer
}
