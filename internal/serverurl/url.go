// Package serverurl reads the URLs of lock servers, and opens their drivers. docs/deploying/connecting.md describes
// the syntax.
//
// It knows no backend: each registers its schemes. None of its errors repeats a part of the URL
// that could be a password, since they end up in logs and in cron's mail.
package serverurl

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// A URL is a parsed URL, with the contents of the files that it names. To change a field for one
// driver, copy the URL.
type URL struct {
	Scheme *Scheme
	Hosts  []string // each a "host:port", or else one path; see Socket
	Path   string   // without slashes at its ends
	Login  bool     // the URL has credentials, even if they are empty
	User   string
	TLS    *tls.Config   // nil if the scheme has no s; for a connection, use CurrentTLS
	TTL    time.Duration // 0 if neither the URL nor its Scheme has one

	// Scope is a name of lower-case letters, digits and "-". If it is set, the driver keeps its data
	// under a prefix of that name, which lies inside the URL's prefix and so needs no more
	// permissions. Tools set it to stay apart from the user's locks. The scope "a/b" lies inside "a".
	Scope string

	// Visitor keeps the driver from setting up a prefix that no client has used. Tools set it if they
	// take no locks.
	Visitor bool

	// Trial keeps the driver from migrating the data of running programs. Tools set it if they take only locks
	// of their own.
	Trial bool

	// Dial opens each connection, below TLS. Tools set it to count, delay or stop the traffic.
	// Default: the client library's way.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)

	// Tap and Sent let tools count requests, which TLS hides from Dial. On Redis, Tap wraps each
	// connection of Dial, above TLS. On etcd, Sent is called for each message. Default: none.
	Tap  func(net.Conn) net.Conn
	Sent func()

	// Dialed gets the result of each Dial on Redis. Default: none.
	Dialed func(error)

	params    map[string]string // none is empty
	password  string            // before the hosts
	secrets   secrets
	forDriver string // the text that the driver of an Opaque scheme gets
	ambiguous bool   // Hosts and Path may be parts of a password
	keywords  bool   // the text is a key=value string
	warnings  *warnings
	source    source
}

const maxLength = 16 << 10

// Parse parses a URL, and reads the files that it names.
func Parse(text string) (*URL, error) { return source{[]byte(text), map[string][]byte{}}.parse() }

func (s source) parse() (*URL, error) {
	u, err := parse(string(s.Text))
	if err == nil {
		u.source = s
		err = u.readSecrets()
	}
	if err != nil {
		return nil, fmt.Errorf("server URL: %w", err)
	}
	return u, nil
}

func parse(text string) (*URL, error) {
	if len(text) > maxLength {
		return nil, fmt.Errorf("must have at most %d bytes, got %d", maxLength, len(text))
	}
	if text = unquote(trim(text)); isKeywords(text) {
		return parseKeywords(text)
	}
	asURL, err := fromOptionList(text)
	if err != nil {
		return nil, err
	}
	u, err := parseURL(asURL)
	if odd, ok := errors.AsType[*oddName](err); ok && asURL != text { // an option list has no escapes
		return nil, odd.advise("use a URL with the same settings, and ", percentEncoded)
	}
	if err != nil {
		return nil, withFix(asURL, err)
	}
	return u, nil
}

// parseURL cannot leave the work to url.Parse, which accepts only one host, and quotes the URL in errors.
func parseURL(text string) (*URL, error) {
	if text == "" {
		return nil, errors.New("is empty")
	}
	name, rest, ok := strings.Cut(text, "://")
	if name = strings.ToLower(trim(name)); !ok || name == "" || strings.Trim(name, letters+digits+"+-.") != "" {
		return nil, errors.New("must start with a scheme, such as redis://, or rediss:// for TLS")
	}
	scheme, secure, err := lookUp(name)
	if err != nil {
		return nil, err
	}
	u := &URL{Scheme: scheme, warnings: new(warnings)}
	if scheme.Opaque {
		return u, u.parseOpaque(rest)
	}
	if secure {
		u.TLS = newTLS()
	}

	hosts, tail := rest, ""
	if i := strings.IndexAny(rest, "/?#"); i >= 0 {
		hosts, tail = rest[:i], rest[i:]
	}
	switch {
	case strings.Contains(tail, "@"): // so tail may have a part of the password
		return nil, errSpecial
	case strings.HasSuffix(hosts, ":") && strings.HasPrefix(tail, "//"):
		return nil, fmt.Errorf("must have only one scheme, as in %s://host1,host2", name)
	}
	if login, rest, ok := strings.CutLast(hosts, "@"); ok {
		if err := u.setUser(login); err != nil {
			return nil, err
		}
		hosts = rest
	}
	socket := slices.Contains(socketSchemes, name)
	if !socket {
		if err := u.setHosts(hosts); err != nil {
			return nil, err
		}
	}

	tail, fragment, cut := strings.Cut(tail, "#")
	path, query, _ := strings.Cut(tail, "?")
	if u.Scheme.hidesParam(path) {
		return nil, errSeparator
	}
	if u.Path, err = url.PathUnescape(strings.Trim(trim(path), "/")); err != nil {
		return nil, errors.New("the path has a stray %; write it as %25")
	}
	if socket {
		if trim(hosts) != "" || u.Path == "" || strings.Contains(path, "=") {
			return nil, errors.New("a unix socket needs an absolute path, and ? before its parameters, as in unix:///path/to/redis.sock?db=1")
		}
		u.Hosts, u.Path = []string{"/" + u.Path}, ""
	}
	err = u.setParams(query)
	if cut && u.Param("password") != "" { // the rest of the password is lost, and so are the parameters after it
		return nil, errSpecial
	}
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(u.setForeign(), u.checkParams(), u.checkFragment(fragment), scheme.checkPath(path)); err != nil {
		return nil, err
	}
	u.warnOfPlaceholder()
	return u, nil
}

func newTLS() *tls.Config { return &tls.Config{MinVersion: tls.VersionTLS12} }

// Network returns the network of the hosts, for a net.Dialer.
func (u *URL) Network() string {
	if u.Socket() {
		return "unix"
	}
	return "tcp"
}

// Socket reports whether the only host is the path of a unix socket.
func (u *URL) Socket() bool { return len(u.Hosts) == 1 && strings.HasPrefix(u.Hosts[0], "/") }

const (
	letters = "abcdefghijklmnopqrstuvwxyz"
	digits  = "0123456789"
)

var errSpecial = errors.New("invalid; in a user, password or parameter, write special characters as in %2F for /, %3F for ?, %23 for #, %40 for @ and %25 for %")

// trim removes white space, and the byte order mark that some editors put at the start of a file.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || r == '\uFEFF' })
}

// unquote removes the quotes that a shell would have removed, but docker --env-file does not.
func unquote(s string) string {
	if n := len(s); n >= 2 && s[0] == s[n-1] && (s[0] == '"' || s[0] == '\'') {
		return trim(s[1 : n-1])
	}
	return s
}

func (u *URL) setUser(text string) error {
	user, password, _ := strings.Cut(text, ":")
	user, err1 := url.PathUnescape(trim(user))
	password, err2 := url.PathUnescape(password)
	if err1 != nil || err2 != nil {
		return errSpecial
	}
	u.setLogin(user, password)
	return nil
}

func (u *URL) setLogin(user, password string) { u.Login, u.User, u.password = true, user, password }

func (u *URL) setHosts(list string) error {
	if u.Scheme.Port == "" {
		u.Hosts = []string{strings.ToLower(trim(list))}
		return nil
	}
	for i, text := range strings.Split(strings.TrimSuffix(trim(list), ","), ",") {
		host, err := withPort(trim(text), u.Scheme.Port)
		if err != nil {
			return fmt.Errorf("host %d %w", i+1, err)
		}
		u.Hosts = append(u.Hosts, host)
	}
	return nil
}

// withPort returns text as "host:port".
func withPort(text, defaultPort string) (string, error) {
	if !strings.Contains(text, ":") || strings.HasSuffix(text, "]") {
		text += ":"
	}
	host, port, err := net.SplitHostPort(text)
	host = trim(host)
	ip, notIP := netip.ParseAddr(strings.Replace(host, "%25", "%", 1))
	switch {
	case err == nil && host == "":
		return "", errors.New("is missing")
	case err != nil, len(host) > 255, notIP != nil && !isName(host), notIP == nil && !isName(ip.Zone()):
		return "", errors.New("must be host or host:port, with commas between hosts and brackets around an IPv6 address")
	case notIP == nil:
		host = ip.String()
	default:
		host = strings.ToLower(host)
	}
	n, err := strconv.ParseUint(cmp.Or(trim(port), defaultPort), 10, 16)
	if err != nil || n == 0 {
		return "", errors.New("must have a port from 1 to 65535")
	}
	return net.JoinHostPort(host, strconv.FormatUint(n, 10)), nil
}

// Addresses returns the addresses of a "host:port", sorted, since a name server may shuffle them. If it finds none,
// it returns hostPort, and leaves the error to the dialer.
func Addresses(ctx context.Context, r *net.Resolver, hostPort string) (all []string) {
	host, port, _ := net.SplitHostPort(hostPort)
	ips, _ := r.LookupHost(ctx, host)
	if len(ips) == 0 {
		return []string{hostPort}
	}
	for _, ip := range slices.Sorted(slices.Values(ips)) {
		all = append(all, net.JoinHostPort(ip, port))
	}
	return all
}

func isName(s string) bool {
	return !slices.ContainsFunc([]rune(s), func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-._", r)
	})
}

// String returns the scheme, the hosts and the path. It leaves out all that may be secret.
func (u URL) String() string {
	if u.Socket() {
		return "unix://" + (&url.URL{Path: CutPassword(u.Hosts[0])}).EscapedPath()
	}
	name := u.Scheme.Name
	if u.ambiguous {
		return name + "://..."
	}
	if u.TLS != nil && !u.Scheme.Opaque {
		name = u.Scheme.secureName()
	}
	s := name + "://" + strings.Join(u.Hosts, ",")
	if u.Path != "" {
		s += (&url.URL{Path: "/" + CutPassword(u.Path)}).EscapedPath()
	}
	return s
}

// Prefix returns the prefix for the driver: the URL's or else standard, and then the Scope after sep.
func (u *URL) Prefix(standard, sep string) string {
	prefix := cmp.Or(u.Param("prefix"), standard)
	switch {
	case u.Scope == "":
		return prefix
	case sep == "/":
		prefix = strings.TrimSuffix(prefix, sep)
	}
	return prefix + sep + strings.ReplaceAll(u.Scope, "/", sep)
}

// Scoped reports whether u has a Scope that keeps its driver apart from the data of the URL's prefix.
func (u *URL) Scoped() bool {
	taken := []string{"", "abort", "done", "lock", "locks", "sessions", "version"} // see docs/wire.md
	return !slices.ContainsFunc(strings.Split(u.Scope, "/"), func(name string) bool {
		return slices.Contains(taken, name) || strings.Trim(name, letters+digits+"-") != ""
	})
}
