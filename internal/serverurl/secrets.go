package serverurl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"strings"
)

// secrets are the passwords and certificates that a URL names as files. Each is nil without its parameter.
type secrets struct {
	passwords   map[string]*passwordFile // by the name of the parameter, without "_file"
	authorities *fromFiles[*x509.CertPool]
	certificate *fromFiles[tls.Certificate]
}

// CurrentTLS returns a new configuration with the certificates that the files have now, or nil without TLS. Call it for
// each connection.
func (u *URL) CurrentTLS() *tls.Config {
	config := u.TLS.Clone()
	if s := u.secrets.authorities; s != nil {
		config.RootCAs = s.current()
	}
	if s := u.secrets.certificate; s != nil {
		config.Certificates = []tls.Certificate{s.current()}
	}
	return config
}

// Secure does the TLS handshake on a new connection to address, if u has TLS. If that fails, it closes tcp.
func (u *URL) Secure(ctx context.Context, tcp net.Conn, address string) (net.Conn, error) {
	host, _, _ := net.SplitHostPort(address)
	return Handshake(ctx, tcp, u.CurrentTLS(), host)
}

// Handshake is like [URL.Secure], with a config that it may change. If config is nil, it returns tcp.
func Handshake(ctx context.Context, tcp net.Conn, config *tls.Config, host string) (net.Conn, error) {
	if config == nil {
		return tcp, nil
	}
	config.ServerName = cmp.Or(config.ServerName, host)
	conn := tls.Client(tcp, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		tcp.Close()
		return nil, err
	}
	return conn, nil
}

// readSecrets reads the files for the first time. Unlike later, any failure is an error.
func (u *URL) readSecrets() error {
	u.secrets.passwords = map[string]*passwordFile{}
	for _, file := range u.Scheme.known() {
		if name, ok := strings.CutSuffix(file, "_file"); ok && strings.HasSuffix(name, "password") && u.Param(file) != "" {
			if err := u.readPassword(name, file); err != nil {
				return err
			}
		}
	}
	u.Login = u.Login || u.Param("password_file") != ""
	if u.TLS == nil {
		return nil
	}
	u.TLS.ServerName = u.Param("server_name")
	return cmp.Or(u.readAuthorities(), u.readCertificate())
}

func (u *URL) readAuthorities() (err error) {
	if u.Param("ca_file") == "" {
		return nil
	}
	parse := func(texts ...[]byte) (*x509.CertPool, error) {
		// The missing part may have the authority in use. At the start, there are no better contents.
		if u.secrets.authorities != nil && endsWithinPEM(texts[0]) {
			return nil, errors.New("the file ends in the middle of a certificate")
		}
		if pool := x509.NewCertPool(); pool.AppendCertsFromPEM(texts[0]) {
			return pool, nil
		}
		return nil, errors.New("the file has no certificate in PEM format")
	}
	if u.secrets.authorities, err = readFiles(u, parse, "ca_file"); err == nil {
		u.TLS.RootCAs = u.secrets.authorities.value
	}
	return err
}

// endsWithinPEM reports whether the last block of text is incomplete, be it only in its first or last line.
func endsWithinPEM(text []byte) bool {
	begin := []byte("-----BEGIN")
	_, rest := pem.Decode(text[max(0, bytes.LastIndex(text, begin)):])
	lastLine := rest[bytes.LastIndexByte(rest, '\n')+1:]
	return bytes.HasPrefix(rest, begin) || len(lastLine) > 0 && bytes.HasPrefix(begin, lastLine)
}

func (u *URL) readCertificate() (err error) {
	params := []string{"cert_file", "key_file"}
	switch cert, key := u.Param("cert_file") != "", u.Param("key_file") != ""; {
	case key && !cert:
		return errors.New("key_file needs cert_file")
	case !cert:
		return nil
	case !key:
		params = params[:1] // one file has both
	}
	if u.secrets.certificate, err = readFiles(u, parseCertificate, params...); err == nil {
		u.TLS.Certificates = []tls.Certificate{u.secrets.certificate.value}
	}
	return err
}

// parseCertificate fails if only one of certificate and key has been replaced yet.
func parseCertificate(texts ...[]byte) (tls.Certificate, error) {
	return tls.X509KeyPair(texts[0], texts[len(texts)-1])
}
