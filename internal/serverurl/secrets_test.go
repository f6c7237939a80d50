package serverurl

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// These tests run in virtual time. Otherwise a stall of the machine would look like a slow file.

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	expect.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

// parseWithWarnings returns a URL, and a function that checks the warnings since its last call.
func parseWithWarnings(t *testing.T, text string) (u *URL, wantWarnings func(...string)) {
	t.Helper()
	u, err := Parse(text)
	expect.NoError(t, err)
	var got []string
	u.OnWarning(func(err error) { got = append(got, err.Error()) })
	return u, func(want ...string) {
		t.Helper()
		if !slices.EqualFunc(got, want, strings.Contains) || strings.Contains(strings.Join(got, ""), "hunter") {
			t.Errorf("warnings %q, want %q", got, want)
		}
		got = nil
	}
}

func TestPasswordFiles(t *testing.T) { synctest.Test(t, testPasswordFiles) }

func testPasswordFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	for _, text := range []string{" a ü ", " a ü \n", "\uFEFF a ü \r\n\r\n", "\xff\xfe \x00a\x00 \x00\xfc\x00 \x00\r\x00\n\x00", "\xfe\xff\x00 \x00a\x00 \x00\xfc\x00 "} {
		writeFile(t, path, text)
		u, wantWarnings := parseWithWarnings(t, "redis+sentinel://a/m?password_file="+path+"&sentinel_password_file="+path)
		if u.Password() != " a ü " || u.Param("sentinel_password") != " a ü " {
			t.Errorf("%q: got %q and %q", text, u.Password(), u.Param("sentinel_password"))
		}
		wantWarnings("password_file: the line begins or ends with white space", "sentinel_password_file: the line")
	}
}

func TestPasswordFileChanges(t *testing.T) { synctest.Test(t, testPasswordFileChanges) }

func testPasswordFileChanges(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "hunter")
	writeFile(t, path, "hunter1")
	t.Chdir(dir)
	u, wantWarnings := parseWithWarnings(t, "redis://a?password_file=hunter")
	t.Chdir(t.TempDir())
	for warning, spoil := range map[string]func(){
		"password_file: the file is empty":                func() { writeFile(t, path, "\n") },
		"password_file: the file must have only one line": func() { writeFile(t, path, "hunter\nhunter") },
		"password_file: the file has more than":           func() { writeFile(t, path, strings.Repeat("x", maxFile+1)) },
		"password_file: no such file":                     func() {},
		"password_file: not a regular file":               func() { expect.NoError(t, os.Mkdir(path, 0o700)) },
	} {
		good := "hunter " + warning
		writeFile(t, path, good)
		if got := u.Password(); got != good {
			t.Errorf("got %q, want %q", got, good)
		}
		expect.NoError(t, os.Remove(path))
		spoil()
		for range 2 {
			if got := u.Password(); got != good {
				t.Errorf("%s: got %q", warning, got)
			}
		}
		wantWarnings(warning)
		expect.NoError(t, os.RemoveAll(path))
	}
}

func TestCertificateFilesChange(t *testing.T) { synctest.Test(t, testCertificateFilesChange) }

func testCertificateFilesChange(t *testing.T) {
	t.Chdir(t.TempDir())
	const old, next testbed.Authority = 0, 1
	oldCert, oldKey := old.IssueClient("app")
	nextCert, nextKey := next.IssueClient("app")
	writeFile(t, "ca", old.PEM())
	writeFile(t, "cert", oldCert)
	writeFile(t, "key", oldKey)
	u, wantWarnings := parseWithWarnings(t, "etcds://a?ca_file=ca&cert_file=cert&key_file=key")
	want := func(a testbed.Authority, cert string, warnings ...string) {
		t.Helper()
		pool, config := x509.NewCertPool(), u.CurrentTLS()
		pool.AppendCertsFromPEM([]byte(a.PEM()))
		block, _ := pem.Decode([]byte(cert))
		if roots, own := config.RootCAs.Equal(pool), bytes.Equal(config.Certificates[0].Certificate[0], block.Bytes); !roots || !own {
			t.Errorf("right authority: %t, right certificate: %t", roots, own)
		}
		wantWarnings(warnings...)
	}
	want(old, oldCert)
	writeFile(t, "ca", "") // no pool would mean the system's authorities
	writeFile(t, "cert", nextCert)
	want(old, oldCert, "ca_file: the file has no certificate", "cert_file and key_file: tls: private key does not match")
	writeFile(t, "ca", next.PEM())
	writeFile(t, "key", nextKey)
	want(next, nextCert)
	writeFile(t, "ca", old.PEM()+next.PEM()[:100])
	want(next, nextCert, "ca_file: the file ends in the middle of a certificate")
	for _, written := range []int{1, len("-----BEGI"), len(next.PEM()) - len("-\n")} {
		writeFile(t, "ca", old.PEM()+next.PEM()[:written])
		want(next, nextCert)
	}
	writeFile(t, "ca", old.PEM()+"# a comment\n")
	want(old, nextCert)
}

func TestReceivedFilesStay(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	writeFile(t, path, "sent")
	sent, _ := parseWithWarnings(t, "redis://a?password_file="+path)
	var message bytes.Buffer
	expect.NoError(t, sent.Send(&message))
	writeFile(t, path, "another file") // as /dev/fd/3 is in another process
	u, err := Receive(&message)
	expect.NoError(t, err)
	if got := u.Password(); got != "sent" {
		t.Errorf("got %q", got)
	}
}

// The parser stands for a file system that hangs.
func TestSlowFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings []error
		answer := make(chan string)
		s := &fromFiles[string]{
			value: "old",
			parse: func(...[]byte) (string, error) { return <-answer, nil },
			warn:  func(err error) { warnings = append(warnings, err) },
		}
		began := time.Now()
		for range 3 {
			if got := s.current(); got != "old" || time.Since(began) != rereadTimeout || len(warnings) != 1 {
				t.Errorf("got %q after %v, with the warnings %v", got, time.Since(began), warnings)
			}
		}
		answer <- "late"
		synctest.Wait()
		go func() { answer <- "new" }()
		if got := s.current(); got != "new" {
			t.Errorf("got %q", got)
		}
	})
}

func TestLogInFallsBack(t *testing.T) { synctest.Test(t, testLogInFallsBack) }

func testLogInFallsBack(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	writeFile(t, path, "hunter1")
	u, wantWarnings := parseWithWarnings(t, "redlock://a,b,c?password_file="+path)
	errRefused := errors.New("refused")
	logIn := func(server string, want ...string) {
		t.Helper()
		var tried []string
		err := u.LogIn("password", func(password string) error {
			if tried = append(tried, password); password == server {
				return nil
			} else if server == "down" {
				return errors.New("no answer")
			}
			return errRefused
		}, func(err error) bool { return errors.Is(err, errRefused) })
		if !slices.Equal(tried, want) || (err == nil) != slices.Contains(want, server) {
			t.Errorf("at a server with %q: %v after %q, want %q", server, err, tried, want)
		}
	}
	logIn("other", "hunter1")
	writeFile(t, path, "hunter2")
	logIn("down", "hunter2")
	logIn("hunter1", "hunter2", "hunter1")
	logIn("hunter2", "hunter2")
	logIn("hunter1", "hunter2", "hunter1") // another node
	wantWarnings("password_file: a server refuses the new password")
	writeFile(t, path, "hunter3")
	logIn("hunter1", "hunter3", "hunter2")
	writeFile(t, path, "hunter3 ")
	logIn("hunter2", "hunter3 ", "hunter2")
	wantWarnings("the line in password_file begins or ends with white space")
}

// The command's tests have the other backends, on real servers.
func TestRefusalNamesWhiteSpace(t *testing.T) {
	path := filepath.Join(t.TempDir(), "password")
	writeFile(t, path, "hunter\t\n")
	for text, refusal := range map[string]string{
		"etcd://u@a?password_file":                    "etcdserver: authentication failed, invalid user ID or password",
		"redis+sentinel://a/m?sentinel_password_file": "no Sentinel has named the primary: WRONGPASS",
	} {
		u, _ := parseWithWarnings(t, text+"="+path)
		_, param, _ := strings.Cut(text, "?")
		if err := u.Explain(errors.New(refusal), 0); !strings.Contains(err.Error(), "the line in "+param) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
