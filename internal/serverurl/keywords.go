package serverurl

import (
	"errors"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// This file is about PostgreSQL's key=value strings, such as "host=db dbname=shop". Each pair becomes a parameter of a
// postgres:// URL, where it means the same. So drivers and tools see only URLs.

const (
	keywordKeys  = `host|port|dbname|database|user|service|sslmode`                     // a key=value string has at least one of these
	keywordValue = `(?:'((?:[^'\\]|\\.)*)'|((?:[^'\s\v\\]|\\.?)(?:[^\s\v\\]|\\.?)*)|$)` // quoted, bare or missing
	keywordPair  = `(?s)^([\w.-]+)([\s\v]*=[\s\v]*)` + keywordValue + `[\s\v]*`

	quotingFix = `put a value with special characters in single quotes, and write ' and \ in it as \' and \\`
)

// isKeywords reports whether text is meant as a key=value string. It is false for the assignment of one to a variable.
func isKeywords(text string) bool {
	const key = `(?-i:` + keywordKeys + `)\s*=`
	first, _, ok := strings.Cut(text, "=")
	assigned := matches(`^\w+\s*=\s*["']?`+key, text) && !matches(`^(?-i:[a-z_]+)=\s+`+key, text) // the latter lacks a value
	return ok && !strings.Contains(first, ":") && matches(`^([\w.-]+\s*=.*\s)?`+key, text) && !assigned
}

func parseKeywords(text string) (*URL, error) {
	query, values, err := splitKeywords(text)
	if err != nil {
		return nil, err
	}
	u, err := parseURL("postgres:///?" + query)
	if err != nil {
		return nil, err
	}
	u.keywords, u.Path = true, values["dbname"]
	u.Hosts = keywordHosts(values["host"], values["port"])
	if values["user"]+values["password"] != "" {
		u.setLogin(values["user"], values["password"])
	}
	return u, nil
}

// splitKeywords returns the pairs as a query, and the last value of each key. Unlike pgx, it refuses a value that has
// swallowed the next pair. That could lose the prefix, or put the password into the server's errors.
func splitKeywords(text string) (query string, values map[string]string, err error) {
	pair, escaped := regexp.MustCompile(keywordPair), regexp.MustCompile(`(?s)\\(.?)`)
	var params []string
	values = map[string]string{}
	for text != "" {
		match := pair.FindStringSubmatch(text)
		if match == nil {
			return "", nil, errors.New("invalid key=value string; " + quotingFix)
		}
		text = text[len(match[0]):]
		key, equals, quoted, bare := match[1], match[2], match[3], match[4]
		value := escaped.ReplaceAllString(quoted+bare, "$1")
		if key == "database" {
			key = "dbname"
		}
		switch {
		case equals != "=" && equals[0] == '=' && matches(`^\w+=`, bare):
			return "", nil, errors.New("a key has no value; write an empty value as ''; " + quotingFix)
		case !strings.HasSuffix(key, "password") && matches(`[;,&?]\w+=|;$`, bare):
			return "", nil, errors.New("a key=value string has only spaces between its pairs; " + quotingFix)
		case matches(`^["\w+]+://`, value) && matches(`^(host|dbname|service)$`, key):
			return "", nil, errors.New("has a URL inside a key=value string; give only the URL")
		case key == "host" && slices.ContainsFunc(strings.Split(value, ","), hasLogin):
			return "", nil, errors.New("a host has an @; give the login with the keys user and password")
		case key == "user" && value == "": // pgx then takes the default, but not in a URL
			continue
		}
		if paramName(key) == "prefix" || key == "dbname" || key == "schema" { // the query has it with escapes, so parseURL sees no slip
			if odd, ok := errors.AsType[*oddName](checkName(key, escaped.ReplaceAllString(quoted+bare, "."))); ok {
				return "", nil, odd.advise("", func(r rune) string { return `\` + string(r) })
			}
		}
		values[key] = value
		params = append(params, key+"="+strings.ReplaceAll(url.QueryEscape(value), "+", "%20")) // for pgx, + is no space
	}
	return strings.Join(params, "&"), values, nil
}

// hasLogin reports whether host has an @ and is not the path of a socket.
func hasLogin(host string) bool {
	return strings.Contains(host, "@") && !matches(`^(/|[a-z]:\\)`, host)
}

// keywordHosts returns the hosts as a URL would have them. A single port applies to all.
func keywordHosts(hostList, portList string) []string {
	if hostList == "" {
		return nil
	}
	hosts, ports := strings.Split(hostList, ","), strings.Split(portList, ",")
	for i, host := range hosts {
		hosts[i] = strings.TrimSuffix(net.JoinHostPort(url.PathEscape(host), ports[min(i, len(ports)-1)]), ":")
	}
	return hosts
}
