package serverurl

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
)

// readFiles reads the passwords and certificates. It reads each file once, since it may be a pipe.
func (u *URL) readFiles() error {
	u.params["password"] = u.Password
	for _, name := range u.Scheme.known() {
		if password, ok := strings.CutSuffix(name, "_file"); ok && strings.HasSuffix(password, "password") {
			if err := u.readPassword(password, name); err != nil {
				return err
			}
		}
	}
	u.Password = u.params["password"]
	u.Login = u.Login || u.Password != ""
	if u.TLS == nil {
		return nil
	}
	u.TLS.ServerName = u.Param("server_name")
	return cmp.Or(u.readAuthorities(), u.readCertificate())
}

// readPassword sets the parameter called name to the only line of a file.
func (u *URL) readPassword(name, file string) error {
	if u.Param(file) == "" {
		return nil
	}
	if u.Param(name) != "" {
		return fmt.Errorf("has both a %s and a %s; remove one", name, file)
	}
	data, err := u.read(file)
	password := strings.TrimRight(strings.TrimPrefix(string(data), "\uFEFF"), "\r\n")
	switch {
	case err != nil:
		return err
	case password == "":
		return fmt.Errorf("%s: the file is empty", file)
	case strings.Contains(password, "\n"):
		return fmt.Errorf("%s: the file must have only one line", file)
	}
	u.params[name] = password
	return nil
}

func (u *URL) readAuthorities() error {
	if u.Param("ca_file") == "" {
		return nil
	}
	data, err := u.read("ca_file")
	if err != nil {
		return err
	}
	if u.TLS.RootCAs = x509.NewCertPool(); !u.TLS.RootCAs.AppendCertsFromPEM(data) {
		return errors.New("ca_file: the file has no certificate in PEM format")
	}
	return nil
}

func (u *URL) readCertificate() error {
	if u.Param("cert_file") == "" {
		if u.Param("key_file") != "" {
			return errors.New("key_file needs cert_file")
		}
		return nil
	}
	cert, err := u.read("cert_file")
	key := cert // one file may have both
	if err == nil && u.Param("key_file") != "" {
		key, err = u.read("key_file")
	}
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("cert_file and key_file: %w", err)
	}
	u.TLS.Certificates = []tls.Certificate{pair}
	return nil
}

const maxFile = 1 << 20 // a system's list of authorities has a quarter of that

// read returns the contents of the file that a parameter names. Its error leaves out the path: a
// user may have put the secret itself there.
func (u *URL) read(param string) ([]byte, error) {
	data, ok := u.source.Files[param]
	if ok {
		return data, nil
	}
	f, err := os.Open(u.Param(param))
	if err == nil {
		defer f.Close()
		data, err = io.ReadAll(io.LimitReader(f, maxFile+1))
	}
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s: %w", param, err)
	case len(data) > maxFile:
		return nil, fmt.Errorf("%s: the file has more than %d bytes", param, maxFile)
	}
	u.source.Files[param] = data
	return data, nil
}
