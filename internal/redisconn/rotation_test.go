package redisconn

import (
	"context"
	"crypto/tls"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

func TestRotationOf(t *testing.T) {
	fixed := new(tls.Config)
	reloading := &tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return new(tls.Certificate), nil }}
	provider := func(context.Context) (string, string, error) { return "", "", nil }
	hook := func(context.Context, *redis.Conn) error { return nil }
	for name, tt := range map[string]struct {
		redis.UniversalOptions
		want serverurl.Rotation
	}{
		"fixed":        {redis.UniversalOptions{TLSConfig: fixed, Password: "p", OnConnect: hook}, serverurl.Rotation{}},
		"provider":     {redis.UniversalOptions{TLSConfig: fixed, CredentialsProviderContext: provider}, serverurl.Rotation{Password: true}},
		"login hook":   {redis.UniversalOptions{TLSConfig: fixed, OnConnect: hook}, serverurl.Rotation{Password: true}},
		"TLS callback": {redis.UniversalOptions{TLSConfig: reloading}, serverurl.Rotation{Certificates: true}},
	} {
		tt.Addrs = []string{t.TempDir()} // the clients never connect
		for i, c := range []redis.UniversalClient{redis.NewClient(tt.Simple()), redis.NewFailoverClient(tt.Failover()), redis.NewClusterClient(tt.Cluster())} {
			if got := RotationOf(c); got != tt.want {
				t.Errorf("%s, client %d: %+v, want %+v", name, i, got, tt.want)
			}
			if !RotationOf(struct{ redis.UniversalClient }{c}).Password {
				t.Error("a wrapper may hide a provider")
			}
			c.Close()
		}
	}
}
