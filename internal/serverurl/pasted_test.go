package serverurl

import (
	"fmt"
	"strings"
	"testing"
)

// These tests only parse. cmd/distlock tries the forms on real servers.

// meaning returns all that decides where a client connects, how safely, and to which locks.
func meaning(u *URL) string {
	return fmt.Sprintf("%s %q %q %t %q %q %t %q", u.Scheme.Name, u.Hosts, u.Path, u.Login, u.User, u.password, u.TLS != nil, u.params)
}

func TestOtherForms(t *testing.T) {
	for text, same := range map[string]string{
		"valkeys://default:pw@a:25061":  "rediss://default:pw@a:25061",
		"valkey+sentinel://a,b/m/1":     "redis+sentinel://a,b/m/1",
		"valkeys+sentinel://a,b/m":      "rediss+sentinel://a,b/m",
		"valkey+cluster://a,b":          "redis+cluster://a,b",
		"valkeys+cluster://a,b":         "rediss+cluster://a,b",
		"zk://u:pw@a,b/app":             "zookeeper://u:pw@a,b/app",
		"redis://a?ssl=True&family=6":   "rediss://a",
		"redis://a?ssl=false":           "redis://a",
		"redis://a/2?database=2&db=2":   "redis://a/2?db=2",
		"redis://a?db=2&db=2":           "redis://a?db=2",
		"redis://u@a?password=p%2Bw":    "redis://u:p+w@a",
		"redlock://a?user=u&password=p": "redlock://u:p@a",

		"rediss://a?ssl_cert_reqs=none":                            "rediss://a?skip_verify=true",
		"rediss://a?ssl_cert_reqs=CERT_REQUIRED":                   "rediss://a",
		"redis+socket:///run/r.sock?virtual_host=2":                "unix:///run/r.sock?db=2",
		"a.example:6380,password=k+/=,ssl=True,abortConnect=False": "rediss://:k+%2F=@a.example:6380",
		`"a:6379, ssl=false, defaultDatabase=2, prefix=billing"`:   "redis://a?db=2&prefix=billing",
	} {
		got, err := parse(text)
		want, _ := parse(same)
		if err != nil || meaning(got) != meaning(want) {
			t.Errorf("%q: %v, %v, want the same as %q", text, got, err, same)
		}
	}
}

func TestFormsWithFix(t *testing.T) {
	for text, says := range map[string]string{
		"export REDIS_URL='redis://:PW@a'":         "only its value",
		"REDIS_URL: redis://:PW@a":                 "only its value",
		"REDIS_URL=redis://:PW@a":                  "only its value",
		"Server=host;Port=5432":                    "semicolons",
		"User ID=app; Password=PW; Server=a":       "semicolons",
		"Endpoint=sb://a/;Key=PW":                  "semicolons",
		"Server=host":                              "must start with a scheme",
		"password=PW":                              "must start with a scheme",
		"$REDIS_URL":                               "not replaced",
		"${{Redis.REDIS_URL}}":                     "not replaced",
		"%REDIS_URL%":                              "not replaced",
		"redis://:PW@$(REDIS_HOST):6379":           "not replaced",
		"redis://:PW@a:${PORT}/0":                  "not replaced",
		"redis://:PW@{{ .Release.Name }}-redis":    "not replaced",
		"redis://:PW@<host>":                       "not replaced",
		"redis://:$ab/PW@a":                        "%2F",
		"redis-cli -u redis://:PW@a":               "follows -u",
		"redis-cli --tls -u redis://:PW@a":         "rediss://",
		"valkey-cli -h a -a PW --tls":              "rediss://",
		"a:6380,password=PW":                       "ssl=True",
		"a,password=PW,ssl=True":                   "with its port",
		"a:1,b:1,password=PW,ssl=True":             "one host",
		"a:1,password=x,PW,ssl=True":               "no comma",
		"a:1,ssl=True,serviceName=m":               "redis+sentinel://",
		"a:1,ssl=True,abortConnect=False?prefix=p": "a comma before each",
		"redis://a:6380,password=PW,ssl=True":      "leave out the scheme",
		"https://a:2379,https://b:2379":            "etcds://host1,host2",
		"etcd://https://a:2379":                    "etcds://host1,host2",
		"redis://:PW@a,redis://:PW@b":              "only once",
		"sentinel://:PW@a;sentinel://:PW@b":        "redis+sentinel://",
		"rediss-sentinel://PW@a,b/0#m":             "rediss+sentinel",
		"redis+sentinel://a?master_name=m":         "in the path",
		"a:2181,b:2181/app":                        "zookeeper://",
		"a:2379,b:2379":                            "etcd://",
		"a:26379":                                  "redis+sentinel://",
		"clustercfg.a.example:6379":                "rediss+cluster://",
		"a.example:6379":                           "rediss://",
		"/run/r.sock":                              "unix:///",
		"redis:///run/r.sock":                      "unix:///",
		"unix://run/r.sock":                        "absolute path",
		"unix:///run/r.sock&password=PW":           "? before its parameters",
		"unix:///run/r.sock?ssl=true":              "no TLS",
		"rediss://a?ssl=false":                     "remove the parameter",
		"redis://a?ssl=":                           "no value",
		"redis://a?ssl=PW":                         "true or false",
		"redis://a?ssl_cert_reqs=required":         "rediss://",
		"rediss://a?ssl_cert_reqs=optional":        "required or none",
		"redis://a?password=PW,ssl=true":           "wrong place",
		"redis://a?password=PW#x&ssl=true":         "%23",
		"redis://a?db=1,password=x&hunter":         "%26",
		"redis://a?passwordhunter":                 "unknown parameter;",
		"redis://a?password&hunter":                "%26",
		"redis://a?family=0,prefix=p":              "wrong place",
		"redis://a?socket_timeout=5":               "read_timeout",
		"redis+sentinel://:PW@a/m?password=PW":     "sentinel_password",
		"redis://a?tls=false":                      "rediss://",
		"redis://a?ssl=true&ssl=false":             "two values",
		"redis://a?database=1&db=2":                "two values",
		"redis://a?db=1&database=":                 "two values",
		"redis://a/1?database=2":                   "two databases",
		"redis+sentinel://a/m/1?database=2":        "two databases",
		"a:1,prefix=a#1,password=PW,ssl=True":      "write a URL",
		"a:1,password=PW,ssl=True,prefix=a+b":      "write a URL",
		"a:1,password=PW,ssl=True,prefix=a%41":     "write a URL",
		"a:1,ssl=True,prefix=a&db=1":               "write a URL",
		"a:1,password=PW,ssl=True,syncTimeout=9":   "read_timeout",
		"etcd://a?ssl=true":                        "etcds://",
		"etcds://a?skip_verify=true":               "ca_file",

		"rediss://a?ssl_cert_reqs=required&skip_verify=true":   "remove one",
		"rediss://a?ssl_cert_reqs=required&ssl_cert_reqs=none": "two values",
	} {
		_, err := Parse(strings.ReplaceAll(text, "PW", secret))
		if err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), "hunter") || len(err.Error()) > 220 {
			t.Errorf("%q: %v, want a short error with %q", text, err, says)
		}
	}
}
