package pgbackend

import (
	"crypto/tls"
	"errors"
	"fmt"
	"strings"

	"example.com/distlock/driver"
)

// MayRecover keeps Repeat and Lead trying while an administrator restores the tables, or new credentials are on their way.
func (b *backend) MayRecover(err error) bool {
	if errors.Is(err, driver.ErrLogin) {
		return b.loginHook || certificateMayChange(b.db.pool.Config().ConnConfig.TLSConfig, err)
	}
	return lacksTables(err) || lacksRights(err) // a restore grants the rights after it has created the tables
}

// certificateMayChange reports whether err refuses a certificate, and the next connection with c may fare better.
func certificateMayChange(c *tls.Config, err error) bool {
	switch {
	case c == nil || !strings.Contains(err.Error(), "certificate"):
		return false
	case hasCode(err, "28000"): // the client's; pgx reads sslcert for each connection
		return c.Certificates == nil || c.GetClientCertificate != nil
	}
	return c.VerifyConnection != nil || c.VerifyPeerCertificate != nil && c.RootCAs == nil // pgx sets both for verify-ca
}

// withRepair adds what to do to err, if a Client has lost what it had at its start.
//
// The Client does not create its tables again. Former holders work until their deadlines, which it cannot know. And
// it may have reached the wrong server, while other Clients still use the right one.
func (db *database) withRepair(err error) error {
	switch {
	case !db.wasReady.Load():
	case lacksTables(err):
		return fmt.Errorf("%w; the lock tables are gone: check that this is the right server, wait for the longest TTL so that all "+
			"holders have stopped, and then restore the database, or create the tables with distlock check or pgbackend.CreateSQL", err)
	case lacksRights(err):
		return fmt.Errorf("%w; the role has lost a right: distlock check prints the GRANT statements for the tables", err)
	}
	return err
}
