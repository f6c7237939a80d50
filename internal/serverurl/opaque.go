package serverurl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"example.com/distlock/driver"
)

// This file is about the schemes of distlock.Register. Their drivers read the URL themselves, so this package
// only takes out its own parameters, and finds the parts that it may show.

// RegisterOpaque is distlock.Register, but returns an error instead of panicking.
func RegisterOpaque(name string, open func(context.Context, driver.Config) (driver.Driver, error)) error {
	switch {
	case open == nil:
		return errors.New("open is nil")
	case !matches(`^(?-i:[a-z][a-z0-9+.-]*)$`, name):
		return errors.New("a scheme has only lower-case letters, digits, +, - and dots, and begins with a letter")
	case builtIn(name) != "":
		return errors.New("the scheme belongs to one of distlock's backends")
	}
	s := &Scheme{Name: name, Opaque: true, Open: func(ctx context.Context, u *URL) (driver.Driver, error) {
		d, err := open(ctx, u.config())
		switch {
		case err != nil:
			return nil, u.hideIn(err)
		case d == nil:
			return nil, fmt.Errorf("the backend of %s has returned neither a driver nor an error", name)
		}
		return d, nil
	}}
	if _, taken := registered.LoadOrStore(name, s); taken {
		return errors.New("the scheme is already registered")
	}
	return nil
}

func (u *URL) config() driver.Config {
	c := driver.Config{URL: u.forDriver, Prefix: u.Prefix("distlock", "/"), Dial: u.Dial}
	if c.Dial == nil {
		c.Dial = new(net.Dialer).DialContext
	}
	if u.Param("password_file") != "" {
		c.Password = u.Password
	}
	if u.TLS != nil {
		c.TLS = u.CurrentTLS
	}
	return c
}

// hideIn hides the password in an error that quotes the URL, as those of url.Parse do.
func (u *URL) hideIn(err error) error {
	quoted := fmt.Sprintf("%q", u.forDriver)
	return reworded{err, strings.NewReplacer(quoted, u.String(), u.forDriver, u.String()).Replace(err.Error())}
}

// parseOpaque parses what follows "://". It refuses a text in which a part of the password might count as
// something else, since the driver's errors would show that part.
func (u *URL) parseOpaque(rest string) error {
	rest, query, _ := strings.Cut(rest, "?")
	authority, path, hasPath := strings.Cut(rest, "/")
	if strings.Contains(path, "@") || !hasPath && strings.Contains(query, "@") { // for libpq, only a / ends the login
		return errSpecial
	}
	if matches(`[&;]\s*[\w-]+\s*=`, path) {
		return errSeparator
	}
	u.Path, _ = url.PathUnescape(strings.Trim(path, "/")) // the driver reports an invalid one

	u.forDriver = u.Scheme.Name + "://"
	hosts := authority
	if login, rest, ok := strings.CutLast(authority, "@"); ok {
		if err := u.setUser(login); err != nil {
			return err
		}
		u.forDriver += escapeLogin.Replace(trim(login)) + "@"
		hosts = rest
	}
	u.forDriver += hosts
	if hasPath {
		u.forDriver += "/" + path
	}

	ours, theirs, err := u.Scheme.splitParams(query)
	if err != nil {
		return err
	}
	if opaquePackages[u.Scheme.Name] == "pgbackend" {
		if err := u.checkPostgres(theirs); err != nil {
			return err
		}
		if theirs, err = u.normalizePgxTimes(theirs); err != nil {
			return err
		}
	}
	if theirs != "" {
		u.forDriver += "?" + theirs
	}
	u.ambiguous = slices.ContainsFunc(strings.Split(theirs, "&"), mayEndLogin)
	if err := u.setOpaqueHosts(hosts); err != nil {
		return err
	}
	if err := cmp.Or(u.setParams(ours), u.Scheme.checkPath(path)); err != nil {
		return err
	}
	if slices.ContainsFunc(tlsParams, func(name string) bool { return u.Param(name) != "" }) {
		u.TLS = newTLS()
	}
	u.warnOfPlaceholder()
	return u.checkParams()
}

// mayEndLogin reports whether a parameter may be the end of a password such as 1/a?b=c, followed by the real host.
func mayEndLogin(pair string) bool {
	return strings.Contains(pair, "@") && !matches(`^(user|password|application_name|host|passfile|servicefile|sslcert|sslkey|sslrootcert)=`, pair)
}

// escapeLogin escapes the characters of a user or password on which parsers disagree.
var escapeLogin = strings.NewReplacer("@", "%40", "#", "%23", " ", "%20")

// splitParams separates the parameters that all schemes take from those of the driver.
func (s *Scheme) splitParams(query string) (ours, theirs string, err error) {
	var our, their []string
	for pair := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(pair, "=")
		switch {
		case trim(pair) == "":
		case strings.Contains(name, "@"): // a password has a ?
			return "", "", errSpecial
		case name == pair && matches(`password`, strings.Join(their, "&")+pair):
			return "", "", errors.New("has a parameter without = at a password; write an & of the password as %26")
		case s.hidesParam(value), matches(`\?\s*[\w-]+\s*=`, value):
			if strings.HasSuffix(name, "password") {
				return "", "", fmt.Errorf("%w; in a password, write ? = & as %%3F %%3D %%26", errSeparator)
			}
			return "", "", errSeparator
		case !slices.Contains(s.known(), paramName(name)):
			their = append(their, pair)
		case matches(`;\s*[\w-]+\s*=`, value): // one of the driver's, such as sslmode
			return "", "", errSeparator
		case strings.Contains(value, "#"):
			return "", "", errSpecial
		case trim(value) == "" && slices.Contains(tlsParams, paramName(name)): // the driver's default may be no TLS
			return "", "", fmt.Errorf("%s has no value", paramName(name))
		default:
			our = append(our, pair)
		}
	}
	return strings.Join(our, "&"), strings.Join(their, "&"), nil
}

func (u *URL) setOpaqueHosts(list string) error {
	if list == "" {
		return nil
	}
	u.Hosts = strings.Split(list, ",")
	for i, host := range u.Hosts {
		if !matches(`^(\[[^\]]*\]|[^:&=]*)(:\d*)?$`, host) { // it may be a user and a password without a host
			return fmt.Errorf("host %d must be host or host:port; in a password, write / as %%2F and ? as %%3F", i+1)
		}
	}
	return nil
}
