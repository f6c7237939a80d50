package serverurl

import (
	"crypto/tls"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"
)

// The backends register their schemes in open_test.go. secret is in no error.
const secret = "hunter2"

func TestParse(t *testing.T) {
	type params = map[string]string
	for _, c := range []struct {
		want   URL
		scheme string
		params params
		texts  []string
	}{
		{URL{Hosts: []string{"db:6379"}}, "redis", nil, []string{
			"redis://db:6379", "redis://db", "redis://db:", "redis://db/", "REDIS://DB", " redis://db\r\n", "\uFEFFredis://db", `"redis://db"`,
			"'redis://db'\n", "redis:// db : 06379 ", "redis://db?", "redis://db?ttl=&", "redis://db#note",
		}},
		{URL{Hosts: []string{"a:2379", "[::1]:2379", "[fe80::1%eth0]:1"}}, "etcd", nil, []string{
			"etcd://a,[::1],[fe80::1%25eth0]:1", "etcd://a, [0::1]:2379,\t[FE80::1%eth0]:1, ",
		}},
		{URL{Hosts: []string{"a:26379", "b:1"}, Path: "My Primary/2", TLS: &tls.Config{MinVersion: tls.VersionTLS12}}, "redis+sentinel", nil, []string{
			"rediss+sentinel://a,b:1/My%20Primary/2", "Rediss+Sentinel://a,b:1/My Primary/2/ ",
		}},
		{URL{Hosts: []string{"a:2181"}, Login: true, User: "App", password: " P@s,s:/+"}, "zookeeper", nil, []string{
			"zookeeper://App: P@s,s:%2F+@a", "zookeeper://%41pp:%20P%40s%2Cs%3A%2F%2B@a",
		}},
		{URL{Hosts: []string{"a:6379"}, TTL: 90 * time.Second}, "redlock", params{"prefix": "My App", "node_timeout": "1s"}, []string{
			"redlock://a?prefix=My+App&ttl=90&node_timeout=1s", "redlock://a? Prefix = My%20App & TTL=1M 30S&node-timeout=9s&node_timeout=1s",
		}},
		{URL{Hosts: []string{""}}, "memory", nil, []string{"memory://"}},
	} {
		c.want.Scheme, _, _ = lookUp(c.scheme)
		for _, text := range c.texts {
			u, err := parse(text)
			if err != nil {
				t.Errorf("%q: %v", text, err)
				continue
			}
			params := u.params
			delete(params, "ttl")
			if u.params, u.warnings = nil, nil; !reflect.DeepEqual(*u, c.want) || !maps.Equal(params, c.params) {
				t.Errorf("%q:\n got %#v, %q\nwant %#v, %q", text, *u, params, c.want, c.params)
			}
		}
	}
}

func TestParseInvalid(t *testing.T) {
	for text, says := range map[string]string{
		" ":                               "is empty",
		"redis://db?quarantine":           "quarantine has no value",
		"redlock://a?quarantine=&ttl=5s":  "quarantine has no value",
		"redis://db?quarantine=%20":       "quarantine has no value",
		"redis://db?replica_ack=":         "replica_ack has no value",
		"10.0.0.5:6379":                   "must start with a scheme",
		":" + secret + "@a://":            "must start with a scheme",
		"mysql://:" + secret + "@a":       `unknown scheme "mysql"; use etcd, memory, postgres, redis, redis+cluster, redis+sentinel, redlock`,
		"memorys://":                      "unknown scheme",
		"etcd://tcp://a:2379":             "only one scheme",
		"etcd://":                         "host 1 is missing",
		"etcd://a,,b":                     "host 2 is missing",
		"etcd://a b":                      "commas between hosts",
		"etcd://::1":                      "brackets",
		"etcd://a:65536":                  "port from 1 to 65535",
		"redis://app:" + secret:           "port from 1 to 65535",
		"redis://:a/" + secret + "@a":     "%2F for /",
		"redis://app:12?" + secret + "@a": "%3F for ?",
		"redis://app:12#" + secret + "@a": "%23 for #",
		"redis://:" + secret + "%@a":      "%25 for %",
		"redis://a?pwd=" + secret:         `unknown parameter "pwd"; redis takes prefix, ttl and what`,
		"redis://a?" + secret:             "unknown parameter;",
		"etcd://a?prefix=p?ttl=5":         "with ? before the first",
		"zookeeper://a/b&prefix=p":        "with ? before the first",
		"redis+sentinel://a/m&sentinel_password=" + secret: "with ? before the first",
		"redis://a?db=1; Password_File=" + secret:          "with ? before the first",
		"etcd://a?quarantine=5s":                           `unknown parameter "quarantine"`,
		"etcd://a?ttl=" + secret:                           "ttl must be a time",
		"etcd://a?ttl=0":                                   "more than 0",
		"redis+cluster://a?ca_file=ca.pem":                 "begin the URL with rediss+cluster://",
		"etcd://a?password_file=" + secret:                 "password_file: no such file",
		"etcd://a?password_file=/dev/zero":                 "more than 1048576 bytes",
		"etcd://a?password_file=/dev/null":                 "is empty",
		"etcd://a?password_file=url.go":                    "only one line",
		"etcd://a:b@c?password_file=url.go":                "both a password and a password_file",
		"etcds://a?ca_file=url.go":                         "no certificate in PEM",
		"etcds://a?cert_file=url.go":                       "cert_file: tls: failed",
		"etcds://a?key_file=url.go":                        "needs cert_file",

		"redis+sentinel://a/m?sentinel_password=a&hunter": "unknown parameter after a password",
		"redis://" + strings.Repeat(secret, 1<<20):        "at most 16384 bytes",
	} {
		_, err := Parse(text)
		if err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%.80q: %v, want %q", text, err, says)
		}
	}
}

func TestSchemeNotImported(t *testing.T) {
	etcd, _ := registered.LoadAndDelete("etcd")
	defer registered.Store("etcd", etcd)
	for url, pkg := range map[string]string{"etcds://a": "etcdbackend", "postgres://a": "pgbackend"} {
		if _, err := Parse(url); err == nil || !strings.HasSuffix(err.Error(), `import _ "example.com/distlock/`+pkg+`"`) {
			t.Errorf("got %v", err)
		}
	}
}

// FuzzParse checks that white space does not matter, that String names the same servers, and that a
// password is neither changed nor shown, whatever surrounds it.
func FuzzParse(f *testing.F) {
	f.Add("redis://", "", "@db:6379/0?ttl=5")
	f.Add("rediss+sentinel://app", "/", "@a,[::1]:1/m/1?sentinel_password=x#y")
	f.Add("Zookeepers://", "?a=b&", "@ a , b/x%20y?acl=auth::r")
	f.Add("memory://", "#", "@")
	f.Fuzz(func(t *testing.T, before, inside, after string) {
		if text := before + inside + after; len(text) < maxLength/8 {
			u, err := parse(text)
			padded, paddedErr := parse(" \t" + text + "\r\n")
			if !reflect.DeepEqual(u, padded) || (err == nil) != (paddedErr == nil) {
				t.Fatalf("%q: %#v, %v; with white space: %#v, %v", text, u, err, padded, paddedErr)
			}
			if err == nil && u.Scheme.Port != "" {
				again, err := parse(u.String())
				if err != nil || again.Scheme != u.Scheme || !reflect.DeepEqual(again.Hosts, u.Hosts) || (again.TLS == nil) != (u.TLS == nil) {
					t.Fatalf("%q is shown as %q, which gives %#v, %v", text, u, again, err)
				}
			}
		}

		if strings.Contains(strings.ToLower(before+inside+after), "hunter") {
			return
		}
		scheme, _, _ := strings.Cut(before, "://")
		text := scheme + "://app:" + secret + inside + secret + "@" + after
		switch u, err := parse(text); {
		case err != nil && strings.Contains(err.Error(), secret):
			t.Fatalf("%q: %v", text, err)
		case err == nil && (strings.Contains(u.String(), secret) || strings.Count(u.Password(), secret) != 2):
			t.Fatalf("%q is shown as %q, with the password %q", text, u, u.Password())
		}
	})
}
