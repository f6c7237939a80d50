package etcdbackend

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
)

// The server sets the mark, but the reply is lost. Then the owner loses the lock, so the repeated
// request is refused. The next owner may have seen the mark, so it must stay.
func TestMarkStaysIfItsReplyIsLost(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	r.tap.once("Txn", fault{
		kind:    loseReply,
		err:     status.Error(codes.Unavailable, "lost by the test"),
		between: func() { r.remove(l.key) },
	})
	wantErr(t, "Mark", l.Mark(bounded(t), time.Minute), driver.ErrNotHeld)
	next := r.peer().take("a")
	if done, err := next.Marked(bounded(t)); !done || err != nil {
		t.Errorf("Marked: %v, %v", done, err)
	}
}

// The lease of a mark can expire during an outage. That does not mean that the lock is lost.
func TestLeaseOfMarkEndsEarly(t *testing.T) {
	r := newRig(t)
	l := r.take("a")
	r.tap.once("Txn", fault{kind: loseRequest, err: rpctypes.ErrGRPCLeaseNotFound})
	if err := l.Mark(bounded(t), time.Second); err == nil || errors.Is(err, driver.ErrNotHeld) {
		t.Errorf("Mark: %v, want an error after which distlock tries again", err)
	}
}

// A new leader starts the TTL of every lease again.
func TestMarkExpiresAlthoughLeadersChange(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	c := testbed.Etcd(t, 3, testbed.Own())
	r := newRigOn(t, c.Addrs(), "x/")
	short, long := r.take("short"), r.take("long")
	const keep = 3 * time.Second
	began := time.Now()
	if err := errors.Join(short.Mark(bounded(t), keep), long.Mark(bounded(t), time.Hour)); err != nil {
		t.Fatal(err)
	}
	eventually(t, soon, "the mark has expired", func() bool {
		elect(t, c, r)
		done, err := short.Marked(bounded(t))
		return !done && err == nil
	})
	if took := time.Since(began); took < keep {
		t.Errorf("the mark has expired after %v, want at least %v", took, keep)
	}
	if done, err := long.Marked(bounded(t)); !done || err != nil {
		t.Errorf("Marked of the long mark: %v, %v", done, err)
	}
	if err := short.Mark(bounded(t), time.Hour); err != nil {
		t.Fatal(err)
	}
	if done, err := short.Marked(bounded(t)); !done || err != nil {
		t.Errorf("Marked after another Mark: %v, %v", done, err)
	}
}

// moveLeader tries to make another member the leader.
func moveLeader(t *testing.T, c *testbed.Cluster) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), soon/6) // a leader does not answer if its hand-over fails
	defer cancel()
	for _, addr := range c.Addrs() {
		cli := connect(t, []string{addr}, nil)
		defer cli.Close()
		members, err := cli.MemberList(ctx)
		if err != nil {
			continue
		}
		for _, m := range members.Members {
			if m.ID == members.Header.MemberId {
				continue
			}
			if _, err := cli.MoveLeader(ctx, m.ID); err == nil {
				return
			}
		}
	}
}

// elect returns when r has seen a new leader of c.
func elect(t *testing.T, c *testbed.Cluster, r *rig) {
	t.Helper()
	before, err := r.conn.Term(bounded(t))
	expect.NoError(t, err)
	eventually(t, soon, "a new term has begun", func() bool {
		moveLeader(t, c)
		term, err := r.conn.Term(bounded(t))
		return err == nil && term > before
	})
}

// Clocks matter only for a mark that has its expiry, and whose lease may have started again.
func TestMarkAndClocks(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	resp, err := r.cli.Get(bounded(t), "a")
	if err != nil {
		t.Fatal(err)
	}
	const past, future = "2001-02-03T04:05:06.789Z", "2201-02-03T04:05:06.789Z"
	term := resp.Header.RaftTerm
	for value, want := range map[string]bool{
		past + " host=a": true,
		"":               true,
		fmt.Sprintf("%s host=a\nexpires=%[1]s term=%d", past, term):                         true,
		fmt.Sprintf("%s host=a\nexpires=%[1]s term=%d", past, term-1):                       false,
		fmt.Sprintf("%s host=a\nexpires=%s term=%d", past, future, term-1):                  true,
		fmt.Sprintf("%s host=a\nexpires=soon term=%d", past, term-1):                        true,
		fmt.Sprintf("%s a\nexpires=%[1]s term=1\nexpires=%s term=%d", past, future, term-1): true,
	} {
		if _, err := r.cli.Put(bounded(t), r.done("a"), value); err != nil {
			t.Fatal(err)
		}
		if done, err := l.Marked(bounded(t)); done != want || err != nil {
			t.Errorf("Marked with the value %q in term %d: %v, %v; want %v", value, term, done, err, want)
		}
	}
}

func TestReplacedMarkLeavesNoLease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	l := r.take("a")
	wantErr(t, "Mark", l.Mark(bounded(t), time.Hour), nil)
	first, err := r.cli.Get(bounded(t), r.done("a"))
	wantErr(t, "Get", err, nil)
	wantErr(t, "Mark", l.Mark(bounded(t), time.Hour), nil)
	if lease, err := r.cli.TimeToLive(bounded(t), clientv3.LeaseID(first.Kvs[0].Lease)); err != nil || lease.TTL != -1 {
		t.Errorf("the lease of the first mark: %+v, %v", lease, err)
	}
	if done, err := l.Marked(bounded(t)); !done || err != nil {
		t.Errorf("Marked: %v, %v", done, err)
	}
}
