package serverurl

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
)

// The tests of cmd/distlock follow the advice of these errors on real servers.
func TestSlipsAreRefused(t *testing.T) {
	for text, says := range map[string]string{
		"etcd://a?prefix=p&prefix=":            "prefix is empty",
		"etcd://a?prefix=&prefix=p":            "two values for prefix",
		"etcd://a?prefix":                      "prefix is empty",
		"etcd://a?Prefix= &ttl=5":              "prefix is empty",
		"etcd://a?prefix=a\tb":                 "write its <U+0009> as %09",
		"etcd://a?prefix=a+ttl=5":              "looks like a parameter",
		"etcd://a?prefix={{.Values.app}}":      "not replaced",
		"zookeeper://a/app#1":                  "text after a #",
		"redis://a/0?db=1":                     "two databases",
		"redis://a?database=":                  "db is empty",
		"redis://a?client_name=app,prefix=p":   "looks like a parameter",
		"redis+sentinel://a/m/1?db=2":          "two databases",
		"redis+sentinel://a/m/-1":              "negative",
		"redis+cluster://a?prefix='p'":         "includes quotes",
		"unix:///r.sock?db=-1":                 "negative",
		"redis://a?prefix=p,password=PW":       "looks like a parameter",
		"redis://a?prefix=p,pwd=PW":            "looks like a parameter",
		"redis://a?prefix=p#PW":                "text after a #",
		"redis+sentinel://a/m;Password=a PW":   "looks like a parameter",
		`a:1,password=PW,ssl=True,prefix="p"`:  `use a URL with the same settings, and write its " as %22`,
		`host=a password=PW prefix="p"`:        `write its " as \"`,
		`host=a password=PW prefix='p,ttl=PW'`: `write its = as \=`,
	} {
		_, err := Parse(strings.ReplaceAll(text, "PW", secret))
		if err == nil || !strings.Contains(err.Error(), says) || !strings.Contains(err.Error(), "to keep the present ones") || strings.Contains(err.Error(), secret) {
			t.Errorf("%q: %v, want %q", text, err, says)
		}
	}
}

func TestInvisibleCharacters(t *testing.T) {
	for _, r := range "\u200B\u200D\u200E\u202E\u2060\uFEFF\u00AD\u00A0\u3000\u2028\u034F\u3164\uFE0F\u2800\U000E0041" {
		name, escaped := "bil"+string(r)+"ling", url.QueryEscape(string(r))
		for _, form := range []string{"etcd://a?prefix=", "zookeeper://a/", "redis+sentinel://a/"} {
			says := fmt.Sprintf("write its <%U> as %s", r, escaped)
			if _, err := Parse(form + name); err == nil || !strings.Contains(err.Error(), "an invisible character") || !strings.Contains(err.Error(), says) {
				t.Errorf("%+q: %v, want %q", form+name, err, says)
			}
			if u, err := Parse(form + "bil" + escaped + "ling"); err != nil || u.Path+u.Param("prefix") != name {
				t.Errorf("%+q cannot be reached with an escape: %v", form+name, err)
			}
		}
	}
}

func TestNoSlips(t *testing.T) {
	for _, text := range []string{
		"redis://a/0?prefix=my:app-1.x/y&ttl=5", "etcd://a?prefix=env=prod", "etcd://a?prefix=a,b", "etcd://a?prefix=p&prefix=%70",
		"etcd://a?prefix=%E2%80%9Cp%E2%80%9D", "etcd://a?prefix=p\r\n", "etcd://a?prefix=5$", "redis://:$2a$x@a/1 # note",
		"redis://a/1?db=01", "redis+sentinel://a/1?db=2", "redis+sentinel://a/-1", "zookeeper://a/-1", "unix:///it's.sock",
		"redis+sentinel://a/m?sentinel_password=a,db=b", "redis://a?ttl=5&ttl=6",
		"etcd://a?prefix=bücher+請求", "etcd://a?prefix=e\u0301", "etcd://a?prefix=\uFEFFp\u00A0",
	} {
		u, err := Parse(text)
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		u.OnWarning(func(err error) { t.Errorf("%q: %v", text, err) })
	}
}

func TestPlaceholderAsPassword(t *testing.T) {
	u, err := Parse("redis://:$(PASSWORD)@a")
	if err != nil {
		t.Fatal(err)
	}
	var got string
	if u.OnWarning(func(err error) { got += err.Error() }); !strings.Contains(got, "a password looks like") {
		t.Errorf("got the warning %q", got)
	}
}

// FuzzEveryPrefixIsReachable checks that a prefix is never a slip once it is escaped.
func FuzzEveryPrefixIsReachable(f *testing.F) {
	f.Add("\"a\",ttl=1&db=${B}#%C%\t;")
	f.Fuzz(func(t *testing.T, prefix string) {
		if prefix == "" || len(prefix) > maxLength/4 {
			return
		}
		if u, err := Parse("etcd://a?prefix=" + url.QueryEscape(prefix)); err != nil || u.Param("prefix") != prefix {
			t.Errorf("%q: %v", prefix, err)
		}
	})
}
