package etcdbackend

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"example.com/distlock/driver"
)

// If a server returns an error and the next one does not answer, the final error contains
// the first. The outcome of the attempt is still unknown.
func TestErrorContainsPreviousError(t *testing.T) {
	r := newRig(t)
	ctx, cancel := context.WithCancel(bounded(t))
	defer cancel()
	first, returned := true, make(chan struct{})
	defer close(returned)
	r.tap.set(func(string, any) fault {
		if first {
			first = false
			return fault{kind: loseRequest, err: rpctypes.ErrGRPCNoLeader}
		}
		return fault{kind: slowRequest, between: func() { cancel(); <-returned }}
	})
	l := r.lock("a")
	_, err := l.Acquire(ctx)
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "no leader") {
		t.Errorf("Acquire: %v", err)
	}
	if !l.maybePut {
		t.Error("the driver does not know that the request may have put the key")
	}
}

// After a PermanentError, distlock need not release the attempt. So Acquire must not
// return one if an earlier copy of the request may have put the key.
func TestPermanentErrorAfterLostReply(t *testing.T) {
	r := newRig(t)
	n := 0
	r.tap.set(func(_ string, req any) fault {
		if !isAcquire(req) {
			return fault{}
		}
		if n++; n == 1 {
			return fault{kind: loseReply, err: status.Error(codes.Unavailable, "lost by the test")}
		}
		return fault{kind: loseRequest, err: rpctypes.ErrGRPCPermissionDenied}
	})
	l := r.lock("a")
	err := tryOnce(t, l, false)
	if _, ok := errors.AsType[*driver.PermanentError](err); ok || !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("Acquire: %v (%T), want an error that is not permanent", err, err)
	}
	release(t, l)
}

// Acquire must not return a PermanentError either if an earlier call may have put the key.
func TestPermanentErrorAfterFailedCall(t *testing.T) {
	r := newRig(t)
	l := r.lock("a")
	r.tap.onAcquire(fault{kind: loseReply})
	if tryOnce(t, l, false) == nil {
		t.Fatal("the attempt should have failed")
	}
	r.tap.onAcquire(fault{kind: loseRequest, err: rpctypes.ErrGRPCPermissionDenied})
	err := tryOnce(t, l, false)
	if _, ok := errors.AsType[*driver.PermanentError](err); ok && len(r.entries("a")) > 0 {
		t.Errorf("%v (%T), but the earlier call has left a key", err, err)
	}
}

func TestEtcdClientClosed(t *testing.T) {
	r := newRig(t)
	_ = r.cli.Close()
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	defer cancel()
	if _, err := r.Renew(ctx); err == nil || ctx.Err() != nil {
		t.Errorf("Renew: %v, want an error at once", err)
	}
	err := tryOnce(t, r.lock("a"), false)
	if _, ok := errors.AsType[*driver.PermanentError](err); !ok || !strings.Contains(err.Error(), "client was closed") {
		t.Errorf("Acquire: %v", err)
	}
}

// oldServer pretends to be an etcd server that is too old.
type oldServer struct {
	etcdserverpb.UnimplementedMaintenanceServer
}

func (*oldServer) Status(context.Context, *etcdserverpb.StatusRequest) (*etcdserverpb.StatusResponse, error) {
	return &etcdserverpb.StatusResponse{Version: "3.5.12"}, nil
}

func TestOldServer(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	etcdserverpb.RegisterMaintenanceServer(s, &oldServer{})
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(s.Stop)
	r := newDriver(t, []string{ln.Addr().String()}, "x/")
	err = r.Check(bounded(t))
	var fatal *driver.PermanentError
	if !errors.As(err, &fatal) || !strings.Contains(err.Error(), "3.5.12") {
		t.Errorf("%v", err)
	}
	// The fake has no service for leases, like a server that is not etcd.
	if _, _, err := r.OpenSession(bounded(t), long); !errors.As(err, &fatal) {
		t.Errorf("OpenSession: %v", err)
	}
}

func TestErrorsShortenLongInputs(t *testing.T) {
	huge := strings.Repeat("x", 1<<20)
	r := newRig(t)
	if _, err := r.cli.Put(t.Context(), r.version(), huge); err != nil {
		t.Fatal(err)
	}
	old := newDriver(t, r.cli.Endpoints(), r.prefix, editReplies(func(r *etcdserverpb.StatusResponse) { r.Version = "3.4.0-" + huge }))
	l := r.lock("a")
	l.req.Metadata = huge + huge
	_, prefix := New(r.cli, &Options{Prefix: huge})
	for what, err := range map[string]error{
		"prefix":         prefix,
		"layout version": r.Check(bounded(t)),
		"server version": old.Check(bounded(t)),
		"metadata":       tryOnce(t, l, false),
	} {
		if err == nil || len(err.Error()) > 300 {
			t.Errorf("%s: %.300v, want a short error", what, err)
		}
	}
}

// A real cluster gives these errors only for a moment. TestEtcdLeaderHandsOver in internal/test/deployments meets the first.
func TestErrorsOfChangingCluster(t *testing.T) {
	r := newRig(t)
	for err, mayBeApplied := range map[error]bool{
		status.Error(codes.Unknown, "raft proposal dropped"): false,
		status.Error(codes.Unknown, "not a primary lessor"):  false,
		status.Error(codes.Unknown, "raft: stopped"):         true,
		rpctypes.ErrGRPCNotSupportedForLearner:               false,
		rpctypes.ErrGRPCNoLeader:                             false,
		rpctypes.ErrGRPCLeaderChanged:                        true,
	} {
		r.tap.once("Txn", fault{kind: loseRequest, err: err})
		l := r.lock("a")
		if _, got := l.Acquire(bounded(t)); got != nil || l.maybePut != mayBeApplied {
			t.Fatalf("after %q, Acquire returns %v, and expects a late request: %t", err, got, l.maybePut)
		}
		release(t, l)
	}
}
