package zkbackend

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/go-zookeeper/zk"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
)

func init() {
	serverurl.Register(serverurl.Scheme{Name: "zookeeper", Port: "2181", Params: []string{"acl"}, TTL: defaultTTL, Open: openURL})
}

// A digest is not checked by the server, but is the identity in the nodes' ACLs. With another password, a Client would be
// locked out of its own nodes.
var errPasswordChanged = errors.New("password_file has changed, but this Client keeps its password, which is part of the nodes' ACLs; " +
	"before a restart, follow the steps in docs/deploying/zookeeper.md#changing-the-password")

func openURL(_ context.Context, u *serverurl.URL) (driver.Driver, error) {
	o := Options{Root: "/" + strings.Trim(u.Prefix(defaultRoot, "/"), "/")}
	password := u.Password()
	if u.Login {
		o.Auth = []Auth{{Scheme: "digest", Credentials: []byte(u.User + ":" + password)}}
	}
	var ok bool
	if o.ACL, ok = parseACL(u.Param("acl")); !ok {
		return nil, fmt.Errorf("%w: server URL: acl must be a list of scheme:id:permissions, such as world:anyone:cdrwa", distlock.ErrInvalid)
	}
	if chroot := "/" + u.Path; u.Path != "" {
		if rule := checkRoot(chroot); rule != "" {
			return nil, fmt.Errorf("%w: server URL: the chroot %s", distlock.ErrInvalid, rule)
		}
		o.Root = strings.TrimSuffix(chroot+o.Root, "/")
	}
	b, err := newBackend([]string{strings.Join(u.Hosts, ",")}, &o)
	if err != nil {
		return nil, err
	}
	b.tree.visitor = u.Visitor
	warnOfPassword := sync.OnceFunc(func() { b.warn(errPasswordChanged) })
	b.ensemble.TLS = func() *tls.Config {
		if u.Password() != password {
			warnOfPassword()
		}
		return u.CurrentTLS()
	}
	if u.Dial != nil { // unlike Options.Dial, it leaves the lookup of names to b
		b.ensemble.Dial = u.Dial
	}
	if u.Scoped() {
		return newScoped(b, u.Scope), nil
	}
	return b, nil
}

// parseACL reads an ACL as zkCli.sh takes it, such as "auth::cdrwa,world:anyone:r".
func parseACL(text string) (acl []zk.ACL, ok bool) {
	if text == "" {
		return nil, true
	}
	perms := map[rune]int32{'c': zk.PermCreate, 'd': zk.PermDelete, 'r': zk.PermRead, 'w': zk.PermWrite, 'a': zk.PermAdmin}
	for entry := range strings.SplitSeq(text, ",") {
		scheme, rest, _ := strings.Cut(strings.TrimSpace(entry), ":")
		id, letters, _ := strings.CutLast(rest, ":")
		if scheme == "" || letters == "" {
			return nil, false
		}
		a := zk.ACL{Scheme: strings.ToLower(scheme), ID: id}
		if a.Scheme == "digest" { // the hash is in base64, and a URL's query turns + into a space
			a.ID = strings.ReplaceAll(a.ID, " ", "+")
		}
		for _, letter := range strings.ToLower(letters) {
			if perms[letter] == 0 {
				return nil, false
			}
			a.Perms |= perms[letter]
		}
		acl = append(acl, a)
	}
	return acl, true
}
