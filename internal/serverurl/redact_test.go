package serverurl_test

import (
	"net/url"
	"strings"
	"testing"

	"example.com/distlock/internal/serverurl"
)

func TestRedactMessage(t *testing.T) {
	for text, want := range map[string]string{
		`host=a password = 'b \' c' port=1`: `host=a password = ... port=1`,
		`password=b\ c"d port=1`:            `password=... port=1`,
		`pg://a:1/?password=b@c d`:          `pg://...password=... d`,
		`password='b c`:                     `password=...`,
		`lock "a?password=b": held`:         `lock "a?password=...": held`,
		`open "redis://a:b c@d": invalid`:   `open "redis://...@d": invalid`,
	} {
		if got := serverurl.RedactMessage(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestRedactMessageOfURLParse(t *testing.T) {
	for _, special := range []string{" ", "/", "?", "#", "%", `"`, "[#", ":1 #"} {
		_, err := url.Parse("mysql://app:zzz" + special + "zzz@db")
		if err == nil {
			t.Fatalf("url.Parse accepts %q in a password", special)
		}
		if got := serverurl.RedactMessage(err.Error()); strings.Contains(got, "zz") || !strings.Contains(got, "mysql://") {
			t.Errorf("%v: got %s", err, got)
		}
	}
}

func TestRedactName(t *testing.T) {
	for name, want := range map[string]string{
		"user:ann@example.com":     "user:ann@example.com",
		"postgres://app@db/shop":   "postgres://app@db/shop",
		"postgres://app:@db/shop":  "postgres://app:@db/shop",
		"mysql://a@tcp(db:3306)/b": "mysql://a@tcp(db:3306)/b",
		"docker://a:1@sha256:0f":   "docker://a:1@sha256:0f",
		"root:@tcp(db:3306)/shop":  "root:@tcp(db:3306)/shop",
		"https://a:b@example.com":  "https://...@example.com",
		"https://a:8443/ann@b.com": "https://a:8443/ann@b.com",
		"https://[::1]/ann@b.com":  "https://[::1]/ann@b.com",
		"file://c:/ann@b.com":      "file://c:/ann@b.com",
		"ssh://git@a:org/repo@v1":  "ssh://git@a:org/repo@v1",
		"tcp://a:1,b:1/ann@b.com":  "tcp://a:1,b:1/ann@b.com",
		"a:b@tcp(db:3306)/shop":    "a:...@tcp(db:3306)/shop",
		"DB_PASSWORD=b":            "DB_PASSWORD=...",
		"migrate --password=b":     "migrate --password=...",
		"https://a:b/c@d":          "https://...@d",
		"https://a:1b#c@d":         "https://...@d",
		"reset-password=42":        "reset-password=42",
		"reset_password=42":        "reset_password=42",
		"password=b host=db":       "password=...",
		"PGPASSWORD=b psql":        "PGPASSWORD=...",
		"https://a?db_password=b":  "https://a?db_password=...",
		"host=db password=b":       "host=db password=...",
		"redis://a:1/b@cache":      "redis://...@cache",
		"mysql://a@corp:b@db":      "mysql://...@db",
		"redis://b@cache":          "redis://...@cache",
		"etcd://a:b c@db":          "etcd://...@db",
		"redis://a:1?password=b@c": "redis://...",
	} {
		if got := serverurl.RedactName(name); got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}
