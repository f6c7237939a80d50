package conn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

// Retries, batches, logins and spoiled replies are tested in package etcdbackend, by their effect on locks.

func TestMain(m *testing.M) { testbed.Main(m) }

// soon is the timeout for steps that take milliseconds.
const soon = 30 * time.Second

// bounded returns a context that ends after soon.
func bounded(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), soon)
	t.Cleanup(cancel)
	return ctx
}

func open(t *testing.T, addr string, opts ...grpc.DialOption) *Conn {
	t.Helper()
	cli, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, DialOptions: opts, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	c := New(cli, "x/")
	t.Cleanup(func() { _, _ = c.Close(), cli.Close() })
	return c
}

// online returns a Conn to a real server.
func online(t *testing.T, opts ...grpc.DialOption) *Conn {
	return open(t, testbed.Etcd(t, 1).Addrs()[0], opts...)
}

// offline returns a Conn that never connects.
func offline(t *testing.T, opts ...grpc.DialOption) *Conn {
	refuse := grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) { return nil, errNotConnected })
	return open(t, "127.0.0.1:1", append(opts, refuse)...)
}

// breakStreams makes each stream fail with err after its first reply.
func breakStreams(err error) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		s, openErr := open(ctx, desc, cc, method, opts...)
		return &breakingStream{ClientStream: s, err: err}, openErr
	})
}

type breakingStream struct {
	grpc.ClientStream
	err      error
	answered bool
}

func (s *breakingStream) RecvMsg(m any) error {
	if s.answered {
		return s.err
	}
	s.answered = true
	return s.ClientStream.RecvMsg(m)
}

func TestCallersMetadataAreNotSent(t *testing.T) {
	var sent metadata.MD
	c := offline(t, grpc.WithChainUnaryInterceptor(func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
		sent, _ = metadata.FromOutgoingContext(ctx)
		return nil
	}))
	_, _, _ = c.Txn(metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer secret"), &pb.TxnRequest{})
	if len(sent.Get("authorization")) > 0 || len(sent.Get("hasleader")) != 1 {
		t.Errorf("the request has the metadata %v, want only those of the driver", sent)
	}
}

// A proxyServer returns the error Canceled, as a gRPC proxy may do although the server
// behind it has received the request or will receive it.
type proxyServer struct {
	pb.UnimplementedKVServer
	n atomic.Int32
}

func (p *proxyServer) Txn(context.Context, *pb.TxnRequest) (*pb.TxnResponse, error) {
	p.n.Add(1)
	return nil, status.Error(codes.Canceled, "context canceled")
}

func TestClientLibraryDoesNotRetry(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, p := grpc.NewServer(), &proxyServer{}
	pb.RegisterKVServer(s, p)
	go func() { _ = s.Serve(ln) }()
	t.Cleanup(s.Stop)
	c := open(t, ln.Addr().String())
	if _, err := c.kv.Txn(bounded(t), &pb.TxnRequest{}); status.Code(err) != codes.Canceled || p.n.Load() != 1 {
		t.Errorf("%v after %d requests, want Canceled after one", err, p.n.Load())
	}
}

// The race detector is the judge.
func TestSetEndpointsDuringOutage(t *testing.T) {
	t.Parallel()
	cli := offline(t).cli
	cc := cli.ActiveConnection()
	cc.Connect()
	for i := range 200 {
		for state := cc.GetState(); state != connectivity.TransientFailure; state = cc.GetState() {
			if !cc.WaitForStateChange(bounded(t), state) {
				t.Fatalf("the connection stays in the state %v", state)
			}
		}
		var wg sync.WaitGroup
		wg.Go(func() { resetBackoff(cli) })
		wg.Go(func() {
			if cc, err := dialEndpoint(cli, "127.0.0.1:1"); err == nil {
				cc.Close()
			}
		})
		wg.Go(func() { cli.SetEndpoints("127.0.0.1:1", fmt.Sprint("127.0.0.1:", 2+i)) })
		wg.Wait()
	}
}

func TestTooOld(t *testing.T) {
	for v, want := range map[string]bool{
		"3.7.3": false, "3.6.0": false, "3.5.13": false, "3.5.12": true, "3.4.39": true,
		"2.3.8": true, "4.0.0": false, "3.6.0-rc.1": false, "unknown": false,
	} {
		if Version(v).TooOld() != want {
			t.Errorf("TooOld(%q) = %t", v, !want)
		}
	}
}

// Package etcdbackend registers the scheme, but imports this one.
func init() { serverurl.Register(serverurl.Scheme{Name: "etcd", Port: "2379"}) }

func TestDialSaysWhyItCannotLogIn(t *testing.T) {
	t.Parallel()
	u, err := serverurl.Parse("etcd://u:pw@127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	u.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("refused by the test") }
	c, cli, err := Open(u, "x/")
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	defer c.Close()
	expect.Within(soon, time.Millisecond)(t, "the error of FirstLogin contains that of the dialer", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 2*loginBackoff.First) // it keeps trying until then
		defer cancel()
		err := c.FirstLogin(ctx)
		if err == nil {
			t.Fatal("FirstLogin has succeeded without a server")
		}
		return strings.Contains(err.Error(), "refused by the test")
	})
}
