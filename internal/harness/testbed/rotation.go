package testbed

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

// An Authority is one of the certificate authorities that a test of rotation can go through, from 0 to 7.
// [Server.TLSConfig] trusts all of them, so the testbed keeps its access.
type Authority int

var generations = sync.OnceValue(func() (authorities [8]tls.Certificate) {
	for i := range authorities {
		authorities[i] = newAuthority(fmt.Sprint("distlock testbed authority ", i))
	}
	return authorities
})

// PEM returns the certificate of a.
func (a Authority) PEM() string { return encodePEM("CERTIFICATE", generations()[a].Leaf.Raw) }

// IssueClient returns a new certificate for a client, and its key, in PEM format.
func (a Authority) IssueClient(name string) (cert, key string) {
	c := issueClient(name, generations()[a])
	return encodePEM("CERTIFICATE", c.Leaf.Raw), encodeKey(c)
}

// Certify gives a server with TLS a new certificate from issuer, and makes it trust the clients of these authorities. Redis
// does so at once, a Sentinel is restarted for it, and the others wait for a restart. It needs [Own] and [Process].
func (s *Server) Certify(t testing.TB, issuer Authority, trusted ...Authority) {
	t.Helper()
	try(t, func(ctx context.Context) error {
		return s.Fault().do(ctx, "certify", func(ctx context.Context) error { return s.certify(ctx, issuer, trusted) })
	})
}

func (s *Server) certify(ctx context.Context, issuer Authority, trusted []Authority) error {
	p, ok := s.inst.(*process)
	if !ok {
		return errors.ErrUnsupported
	}
	var authorities strings.Builder
	for _, a := range trusted {
		authorities.WriteString(a.PEM())
	}
	for name, text := range serverFiles(issueServer(generations()[issuer]), authorities.String()) {
		if err := os.WriteFile(filepath.Join(p.dir, name), []byte(text), 0o600); err != nil {
			return err
		}
	}
	if s.kind != kindRedis {
		return nil
	}
	err := s.order(ctx, "CONFIG", "SET", "tls-cert-file", filepath.Join(p.dir, certificateFile)) // reads all files again
	if err != nil && strings.Contains(err.Error(), "unknown command") {                          // a Sentinel
		return s.Fault().Restart(ctx, true)
	}
	return err
}
