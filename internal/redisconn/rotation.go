package redisconn

import (
	"crypto/tls"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
)

// RotationOf returns the credentials that the program's client c gets from callbacks. It is not for the client of a
// URL, which has callbacks even for fixed ones.
func RotationOf(c redis.UniversalClient) serverurl.Rotation {
	switch c := c.(type) {
	case interface{ Options() *redis.Options }:
		o := c.Options()
		provider := o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
		return serverurl.Rotation{Password: provider || o.Password == "" && o.OnConnect != nil, Certificates: canChange(o.TLSConfig)}
	case interface{ Options() *redis.ClusterOptions }:
		o := c.Options()
		provider := o.CredentialsProvider != nil || o.CredentialsProviderContext != nil || o.StreamingCredentialsProvider != nil
		return serverurl.Rotation{Password: provider || o.Password == "" && o.OnConnect != nil, Certificates: canChange(o.TLSConfig)}
	}
	return serverurl.Rotation{Password: true, Certificates: true} // a wrapper hides the options
}

// canChange is true for nil, since any certificate then comes from the program's Dialer.
func canChange(c *tls.Config) bool {
	return c == nil || c.GetClientCertificate != nil || c.VerifyConnection != nil || c.VerifyPeerCertificate != nil
}
