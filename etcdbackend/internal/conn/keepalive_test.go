package conn

import (
	"io"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func grant(t *testing.T, c *Conn) clientv3.LeaseID {
	t.Helper()
	l, err := c.Grant(bounded(t), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	return l.ID
}

// A load balancer ends a stream that has been idle.
func TestRenewAfterStreamWasEnded(t *testing.T) {
	t.Parallel()
	for _, end := range []error{io.EOF, status.Error(codes.Internal, "RST_STREAM")} {
		c := online(t, breakStreams(end))
		c.MinTimeout = time.Hour // a renewal that succeeds just at its timeout closes its stream
		lease := grant(t, c)
		for range 2 {
			if _, err := c.KeepAlive(bounded(t), lease, 0); err != nil || len(c.keepalives.idle) == 0 {
				t.Errorf("streams end with %v: %v, and %d are idle", end, err, len(c.keepalives.idle))
			}
		}
	}
}

// A stream that is in use when another one fails is closed after its answer.
func TestFailedRenewalRetiresAllStreams(t *testing.T) {
	t.Parallel()
	c := online(t)
	k, lease := c.keepalives, grant(t, c)
	take := func() stream {
		s, err := k.take(bounded(t))
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	broken, busy := take(), take()
	broken.close()
	_, _ = broken.Recv() // gRPC closes the stream in the background
	if _, err := k.send(bounded(t), broken, lease); err == nil {
		t.Fatal("renewed on a closed stream")
	}
	if r, err := k.send(bounded(t), busy, lease); r.GetTTL() <= 0 || err != nil {
		t.Fatalf("renewal on the other stream: %v, %v", r, err)
	}
	if busy.Context().Err() == nil {
		t.Error("the other stream is still open")
	}
}
