//go:build deployments

package deployments

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
)

// An address has the parts of a URL that do not depend on the user.
type address struct {
	scheme string // without the s for TLS
	hosts  []string
	path   string
	params url.Values
}

// url returns the URL for a user, who may be empty. It has TLS if the server has, and the password is in
// a file.
func (a address) url(t testing.TB, u user, server *testbed.Server) string {
	params, login := server.TLSParams(t, appUser.name), ""
	if len(params) > 0 {
		backend, _, _ := strings.Cut(a.scheme, "+")
		a.scheme = strings.Replace(a.scheme, backend, backend+"s", 1)
	}
	maps.Copy(params, a.params)
	if u.name != "" {
		login = u.name + "@"
		params.Set("password_file", filepath.Join(t.TempDir(), "password"))
		must(t, os.WriteFile(params.Get("password_file"), []byte(u.password+"\n"), 0o600))
	}
	return a.scheme + "://" + login + strings.Join(a.hosts, ",") + a.path + "?" + params.Encode()
}

// openURL returns a Client that closes at the end of the test.
func openURL(t testing.TB, url string, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := distlock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// noLog is for Clients that would log thousands of failures.
var noLog = distlock.WithLogger(slog.New(slog.DiscardHandler))

// openAdjusted is like openURL, but lets adjust set what a URL cannot say, such as a dialer. The Client has no log.
func openAdjusted(t testing.TB, url string, adjust func(*serverurl.URL)) (c *distlock.Client) {
	t.Helper()
	u, err := serverurl.Parse(url)
	must(t, err)
	adjust(u)
	must(t, u.Open(t.Context(), func(d driver.Driver) (err error) {
		c, err = distlock.New(d, distlock.WithTTL(cmp.Or(u.TTL, defaultTTL)), noLog)
		return err
	}))
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// One program runs on every deployment, and knows only its URL.
func TestURL(t *testing.T) {
	eachRow(t, 2, func(t *testing.T, r row) {
		d := r.start(t, testbed.DetectionTime(6*time.Second))
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		must(t, lockListAndForget(ctx, d.url(t)))
	})
}

func lockListAndForget(ctx context.Context, url string) (err error) {
	client, err := distlock.Open(ctx, url)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()

	const jobs = 20 // enough for all shards
	for i := range jobs {
		name := fmt.Sprintf("job[%d]", i)
		if _, err := distlock.Once(ctx, client, name, time.Hour, func(context.Context, *distlock.Lock) error { return nil }); err != nil {
			return err
		}
		if _, err := client.Lock(ctx, name); err != nil {
			return err
		}
	}
	locks, marks := 0, 0
	for lock, err := range client.Locks(ctx, "job[") {
		if err == nil {
			err = client.ForceUnlock(ctx, lock.Name, lock.Token)
		}
		if err != nil {
			return err
		}
		locks++
	}
	for mark, err := range client.Marks(ctx, "job[") {
		if err == nil {
			_, err = client.Forget(ctx, mark.Name)
		}
		if err != nil {
			return err
		}
		marks++
	}
	ran, err := distlock.Once(ctx, client, "job[0]", time.Hour, func(context.Context, *distlock.Lock) error { return nil })
	if err == nil && (locks != jobs || marks != jobs || !ran) {
		return fmt.Errorf("listed %d locks and %d marks, want %d; the forgotten job ran again: %t", locks, marks, jobs, ran)
	}
	return err
}

// gRPC ignores the ServerName of a tls.Config. The server's certificate is for 127.0.0.1.
func TestURLWithServerName(t *testing.T) {
	server := testbed.Etcd(t, 1, testbed.EtcdMutualTLS()).Servers()[0]
	url := address{scheme: "etcd", hosts: []string{server.Addr()}}.url(t, user{}, server) + "&server_name="
	_, err := openURL(t, url+"127.0.0.1").TryLock(t.Context(), "a")
	must(t, err)
	if _, err := openURL(t, url+"other").TryLock(t.Context(), "b"); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("TryLock with another name: %v", err)
	}
}

// A load balancer may accept a connection, and never answer. By default gRPC waits 20 s for the handshake.
func TestURLWithSilentHandshake(t *testing.T) {
	for name, opts := range map[string][]testbed.Option{"plain": nil, "TLS": {testbed.EtcdMutualTLS()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := testbed.Etcd(t, 1, opts...).Servers()[0]
			proxy := server.Proxy(t)
			proxy.SwallowReplies(1)
			c := openURL(t, address{scheme: "etcd", hosts: []string{proxy.Addr()}}.url(t, user{}, server))
			_, err := c.Lock(t.Context(), proxy.Addr(), distlock.WithWait(19*time.Second))
			must(t, err)
			if s := proxy.Stats(); s.Lost != 1 {
				t.Errorf("the proxy has swallowed %d replies, want 1", s.Lost)
			}
		})
	}
}

// go-redis waits for all Sentinels when it first asks for the primary.
func TestURLWithSilentSentinel(t *testing.T) {
	d := sentinel(redisSetup{})(t).(sentinelDeployment)
	d.sentinels[0].Pause(t)
	defer d.sentinels[0].Resume(t)
	_, err := d.open(t).TryLock(t.Context(), "job")
	must(t, err)

	d.sentinels[0].Resume(t)
	_, err = openURL(t, "redis://"+d.sentinels[0].Addr()).TryLock(t.Context(), "job")
	if err == nil || !strings.Contains(err.Error(), "redis+sentinel://") {
		t.Errorf("TryLock on a Sentinel: %v", err)
	}

	d.address.path = "/unknown"
	_, err = d.open(t).TryLock(t.Context(), "job")
	if err == nil || !strings.HasSuffix(err.Error(), "no Sentinel has named the primary: no primary has this name") {
		t.Errorf("TryLock with an unknown primary: %v", err)
	}
}
