package testbed

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"
)

// tlsMode says who must show a certificate.
type tlsMode int

const (
	noTLS tlsMode = iota
	serverTLS
	mutualTLS
)

const (
	authorityFile   = "conf/authority.pem"
	certificateFile = "conf/certificate.pem"
	keyFile         = "conf/key.pem"
	keyStoreFile    = "conf/keystore.pem" // key and certificate, as ZooKeeper wants them
)

// TLSConfig returns a new configuration for clients of a server with TLS. It fits all servers with
// the same option. For other servers it is nil.
func (s *Server) TLSConfig() *tls.Config { return s.tls.clientConfig() }

// UserTLSConfig is like [Server.TLSConfig], but has a certificate whose common name is user.
func (s *Server) UserTLSConfig(user string) *tls.Config {
	config := s.TLSConfig()
	if config != nil {
		config.Certificates = []tls.Certificate{issueClient(user, certificates().authority)}
	}
	return config
}

// TLSParams writes the certificates of [Server.UserTLSConfig] to files, and returns the parameters of a
// server URL that name them. For a server without TLS, there are none.
func (s *Server) TLSParams(t testing.TB, user string) url.Values {
	t.Helper()
	files := map[string]string{}
	if s.tls != noTLS {
		files["ca_file"] = encodePEM("CERTIFICATE", certificates().authority.Leaf.Raw)
	}
	if s.tls == mutualTLS {
		client := issueClient(user, certificates().authority)
		files["cert_file"], files["key_file"] = encodePEM("CERTIFICATE", client.Leaf.Raw), encodeKey(client)
	}
	params, dir := url.Values{}, t.TempDir()
	for name, text := range files {
		params.Set(name, filepath.Join(dir, name))
		if err := os.WriteFile(params.Get(name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return params
}

func encodePEM(what string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: what, Bytes: der}))
}

func encodeKey(c tls.Certificate) string {
	return encodePEM("PRIVATE KEY", infallible(x509.MarshalPKCS8PrivateKey(c.PrivateKey)))
}

// files returns the files that a server needs.
func (m tlsMode) files() map[string]string {
	if m == noTLS {
		return map[string]string{}
	}
	return serverFiles(certificates().server, "")
}

// serverFiles returns the files of a server that trusts the testbed's authority, and further ones in PEM format.
func serverFiles(server tls.Certificate, authorities string) map[string]string {
	cert, key := encodePEM("CERTIFICATE", server.Leaf.Raw), encodeKey(server)
	return map[string]string{
		authorityFile:   encodePEM("CERTIFICATE", certificates().authority.Leaf.Raw) + authorities,
		certificateFile: cert,
		keyFile:         key,
		keyStoreFile:    key + cert,
	}
}

func (m tlsMode) clientConfig() *tls.Config {
	if m == noTLS {
		return nil
	}
	c := certificates()
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
	config.RootCAs.AddCert(c.authority.Leaf)
	for _, a := range generations() {
		config.RootCAs.AddCert(a.Leaf)
	}
	if m == mutualTLS {
		config.Certificates = []tls.Certificate{c.client}
	}
	return config
}

type certificateSet struct{ authority, server, client tls.Certificate }

// certificates are made once per process, so that one configuration fits all servers.
var certificates = sync.OnceValue(func() certificateSet {
	// Go reads the system's authorities in the first handshake that needs them. On a busy machine, that could use up
	// the time of a test's call. If it fails, so will that handshake.
	_, _ = x509.SystemCertPool()
	authority := newAuthority("distlock testbed authority")
	return certificateSet{authority, issueServer(authority), issueClient("distlock testbed client", authority)}
})

func newAuthority(name string) tls.Certificate {
	return issue(name, nil, &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
}

func issueServer(authority tls.Certificate) tls.Certificate {
	return issue("distlock testbed server", &authority, &x509.Certificate{
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		// Replicas, Sentinels and the nodes of a Cluster are also clients.
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	})
}

func issueClient(name string, authority tls.Certificate) tls.Certificate {
	return issue(name, &authority, &x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
}

// issue makes a key and a certificate. Without an issuer, the certificate signs itself.
func issue(name string, issuer *tls.Certificate, template *x509.Certificate) tls.Certificate {
	key := infallible(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template.Subject = pkix.Name{CommonName: name}
	// Tests shift the clocks of servers.
	template.NotBefore, template.NotAfter = time.Now().AddDate(-1, 0, 0), time.Now().AddDate(1, 0, 0)
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der := infallible(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: infallible(x509.ParseCertificate(der))}
}

// infallible is for calls whose arguments are fixed, so that an error is a bug in this file.
func infallible[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
