package zkbackend

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"example.com/distlock/internal/harness/faultproxy"
)

// This file puts further addresses and TLS in front of the test servers.

// frontsOnOnePort makes target available on the same port of each IP address, with TLS unless
// config is nil. It returns a fault proxy for each address.
func frontsOnOnePort(t testing.TB, target string, config *tls.Config, ips ...string) (proxies []*faultproxy.Proxy, port string) {
	t.Helper()
	port = "0"
	for _, ip := range ips {
		l, err := net.Listen("tcp", net.JoinHostPort(ip, port))
		if err != nil {
			t.Skip(err) // macOS has only 127.0.0.1
		}
		_, port, _ = net.SplitHostPort(l.Addr().String())
		if config != nil {
			l = tls.NewListener(l, config)
		}
		t.Cleanup(func() { l.Close() })
		p, err := faultproxy.New(target)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		proxies = append(proxies, p)
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				go forward(c, p.Addr())
			}
		}()
	}
	return proxies, port
}

func forward(client net.Conn, target string) {
	defer client.Close()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	var wg sync.WaitGroup
	wg.Go(func() { _, _ = io.Copy(server, client); server.Close() })
	_, _ = io.Copy(client, server)
	client.Close()
	wg.Wait()
}

// certificate returns the settings of a server whose certificate has only this name, and those
// of a client that trusts it.
func certificate(t testing.TB, name string) (server, client *tls.Config) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil) // fails only with another source of random numbers
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	client = &tls.Config{RootCAs: x509.NewCertPool()}
	client.RootCAs.AddCert(parsed)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}}, client
}

// These are the addresses of servers that are down, on the host of the test servers and on another one.
const (
	downHere      = "127.0.0.1:1"
	downElsewhere = "127.0.0.2:1"
)

// refuseDown makes b's connections to downHere and downElsewhere fail, whatever listens there.
func refuseDown(b *backend) *backend {
	dial := b.ensemble.Dial
	b.ensemble.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == downHere || addr == downElsewhere {
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
		}
		return dial(ctx, network, addr)
	}
	return b
}
