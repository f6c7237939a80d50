package serverurl

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// This file is about the parameters that other Redis clients read from a URL. A program often shares
// its URL with them. The names are in lower case, as paramName returns them.

// synonyms have the same meaning as one of ours.
var synonyms = map[string]string{
	"user": "username", "sentinel_username": "sentinel_user", "clientname": "client_name",
	"database": "db", "defaultdatabase": "db", "virtual_host": "db",
	"ssl_ca_certs": "ca_file", "ssl_certfile": "cert_file", "ssl_keyfile": "key_file", "sslhost": "server_name",
}

// translated are those that setForeign turns into parts of the URL.
var translated = []string{"ssl", "ssl_cert_reqs", "username", "password"}

// ignored change neither the servers, nor the locks, nor TLS.
var ignored = []string{
	"family", "abortconnect", "allowadmin", "connectretry", "keepalive",
	"decode_responses", "health_check_interval", "retry_on_timeout", "socket_keepalive",
}

// refused have no exact counterpart. For example, ioredis uses TLS even with tls=false. The keys are lists of names.
var refused = map[string]string{
	"master_name sentinelmasterid servicename service_name":                    "name the primary in the path, as in redis+sentinel://host1,host2/mymaster",
	"timeout socket_timeout socket_connect_timeout connecttimeout synctimeout": "use dial_timeout or read_timeout, with a unit, as in 5s",
	"addr":                           "put all hosts before the path, with commas between them",
	"keyprefix key_prefix namespace": "use prefix, with the same value in all clients",
	"sslprotocols":                   "remove it, since TLS has at least version 1.2",
	"ssl_check_hostname":             "give the name in the certificate as server_name",
	"ssl tls":                        "for TLS, add an s to the scheme, as in rediss://, etcds:// or zookeepers://",
	"user username password":         "put the credentials before the hosts, or use password_file",
	"skip_verify ssl_cert_reqs":      "give the authority of the certificate as ca_file",
}

func (s *Scheme) isRedis() bool { return slices.Contains(s.Params, "skip_verify") }

// ownName returns the name under which the scheme takes a parameter.
func (s *Scheme) ownName(name string) (own string, ok bool) {
	known := s.known()
	if !s.isRedis() {
		return name, slices.Contains(known, name)
	}
	if synonym, ok := synonyms[name]; ok {
		name = synonym
	}
	return name, slices.Contains(slices.Concat(known, translated, ignored), name)
}

// unknownParam returns the error for a parameter that the scheme does not take. before is the path
// and the parameters before it.
func (s *Scheme) unknownParam(name, before string) error {
	for names, fix := range refused { // these words are no secret, even after a password
		if slices.Contains(strings.Fields(names), name) && s.Port != "" {
			return fmt.Errorf("unknown parameter %q; %s", name, fix)
		}
	}
	if matches(`password([^_]|$)`, before) {
		return errors.New("unknown parameter after a password, so it is not shown; check its name, or else write an & of the password as %26; the password in a connection string of .NET can have no comma")
	}
	fix := fmt.Sprintf(`%s takes prefix, ttl and what "distlock help urls" lists for it`, s.Name)
	if strings.Trim(name, letters+"_") != "" || matches(`password.`, name) { // it may be, or include, a password
		return fmt.Errorf("unknown parameter; %s", fix)
	}
	return fmt.Errorf("unknown parameter %.40q; %s", name, fix)
}

// setForeign applies and removes the translated and the ignored parameters.
func (u *URL) setForeign() error {
	take := func(name string) string {
		defer delete(u.params, name)
		return u.params[name]
	}
	for _, name := range ignored {
		if strings.Trim(strings.ToLower(take(name)), letters+digits+".") != "" { // it may hide a prefix
			return errSeparator
		}
	}
	switch ssl := strings.ToLower(take("ssl")); {
	case ssl == "":
	case !slices.Contains([]string{"true", "1", "false", "0"}, ssl):
		return errors.New("ssl must be true or false")
	case ssl == "false" || ssl == "0":
		if u.TLS != nil {
			return errors.New("the scheme asks for TLS, but ssl is false; remove the parameter, or the scheme's s")
		}
	case u.Socket():
		return u.needsTLS("ssl")
	default:
		u.TLS = newTLS()
	}
	if reqs := strings.TrimPrefix(strings.ToLower(take("ssl_cert_reqs")), "cert_"); reqs != "" {
		switch {
		case u.TLS == nil:
			return u.needsTLS("ssl_cert_reqs")
		case u.Param("skip_verify") != "":
			return errors.New("has both ssl_cert_reqs and skip_verify; remove one")
		case reqs == "none":
			u.params["skip_verify"] = "true"
		case reqs != "required":
			return errors.New("ssl_cert_reqs must be required or none")
		}
	}
	user, password := take("username"), take("password")
	switch {
	case user == "" && password == "":
		return nil
	case user != "" && u.User != "", password != "" && u.password != "":
		return errors.New("has credentials both before the hosts and in parameters; keep those before the hosts, and use sentinel_user and sentinel_password for Sentinels")
	}
	u.setLogin(u.User+user, u.password+password)
	return nil
}
