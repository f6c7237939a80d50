package serverurl

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

var (
	commonParams = []string{"prefix", "ttl"}
	serverParams = []string{"password_file"}
	tlsParams    = []string{"ca_file", "cert_file", "key_file", "server_name"}
	safetyParams = []string{"quarantine", "replica_ack"}
)

// known returns the parameters that the scheme takes.
func (s *Scheme) known() []string {
	if s.Port == "" && !s.Opaque {
		return slices.Concat(commonParams, s.Params)
	}
	return slices.Concat(commonParams, serverParams, tlsParams, s.Params)
}

var errSeparator = errors.New("a parameter is in the wrong place; write them with ? before the first, and & between them")

// hidesParam reports whether text, a path or a value, has a parameter after the wrong separator. It
// would become a part of the prefix, and so silently choose other locks.
func (s *Scheme) hidesParam(text string) bool {
	for {
		i := strings.IndexAny(text, "?&;")
		if i < 0 {
			return false
		}
		text = text[i+1:]
		if name, _, ok := strings.Cut(text, "="); ok && slices.Contains(s.known(), paramName(name)) {
			return true
		}
	}
}

func paramName(text string) string { return strings.ReplaceAll(strings.ToLower(trim(text)), "-", "_") }

// setParams parses the query that follows u.Path.
//
// If one of our parameters is repeated, the last value counts, as in go-redis, unless it chooses the locks. Other
// clients differ in that, so their parameters must not contradict anything.
func (u *URL) setParams(query string) (err error) {
	u.params = map[string]string{}
	before, foreign, values := u.Path, map[string]bool{}, map[string][]string{}
	var odd error
	for pair := range strings.SplitSeq(query, "&") {
		if trim(pair) == "" {
			continue
		}
		written, value, _ := strings.Cut(pair, "=")
		name, ok := u.Scheme.ownName(paramName(written))
		if !ok {
			return u.Scheme.unknownParam(paramName(written), before)
		}
		before += "&" + pair
		if u.Scheme.hidesParam(value) || slices.Contains(translated, name) && matches(`[,;?]\s*(ssl|tls|prefix|db)=`, value) {
			return errSeparator
		}
		odd = cmp.Or(odd, checkValue(name, value))
		if value, err = url.QueryUnescape(trim(value)); err != nil {
			return errSpecial
		}
		if value == "" && strings.HasPrefix(name, "ssl") || trim(value) == "" && slices.Contains(safetyParams, name) {
			return fmt.Errorf("%s has no value", name) // the default might be less safe than what was meant
		}
		foreign[name] = foreign[name] || !slices.Contains(u.Scheme.known(), paramName(written))
		if len(values[name]) > 0 && foreign[name] && value != u.params[name] {
			return fmt.Errorf("has two values for %s, perhaps under different names; remove one", name)
		}
		if u.params[name], values[name] = value, append(values[name], value); value == "" {
			delete(u.params, name)
		}
	}
	return cmp.Or(checkPlace("prefix", values["prefix"]), checkPlace("db", values["db"]), u.checkDatabase(), odd)
}

// checkParams checks the parameters that all schemes take, and sets the TTL.
func (u *URL) checkParams() (err error) {
	for _, name := range tlsParams {
		if u.TLS == nil && u.Param(name) != "" {
			return u.needsTLS(name)
		}
	}
	if err := u.normalizeTimes(); err != nil {
		return err
	}
	if u.TTL, err = u.Duration("ttl"); err == nil && u.TTL == 0 && u.Param("ttl") != "" {
		return errors.New("ttl must be more than 0")
	}
	u.TTL = cmp.Or(u.TTL, u.Scheme.TTL)
	return err
}

func (u *URL) needsTLS(param string) error {
	if u.Socket() {
		return fmt.Errorf("a unix socket has no TLS; remove %s", param)
	}
	return fmt.Errorf("%s needs TLS: begin the URL with %s://", param, u.Scheme.secureName())
}

// Param returns the value of a parameter, or "". For a password with a file, that is what the file has now.
func (u *URL) Param(name string) string {
	if password := u.secrets.passwords[name]; password != nil {
		return password.current()
	}
	return u.params[name]
}

// Without returns a copy of u that lacks these parameters.
func (u URL) Without(names ...string) *URL {
	u.params = maps.Clone(u.params)
	for _, name := range names {
		delete(u.params, name)
	}
	return &u
}

// With returns a copy of u in which a parameter has this value.
func (u URL) With(name, value string) *URL {
	params := map[string]string{}
	maps.Copy(params, u.params)
	params[name], u.params = value, params
	return &u
}

// Count returns the value of a parameter, or 0.
func (u *URL) Count(name string) (int, error) {
	if u.Param(name) == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(u.Param(name), 10, 15)
	if err != nil {
		return 0, fmt.Errorf("%s must be a number from 0 to 32767", name)
	}
	return int(n), nil
}
