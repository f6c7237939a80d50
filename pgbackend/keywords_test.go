package pgbackend

import (
	"errors"
	"fmt"
	"net"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/internal/serverurl"
)

// configOf returns what pgx gets from distlock.Open.
func configOf(t *testing.T, text string) (*serverurl.URL, *pgx.ConnConfig, error) {
	u, err := serverurl.Parse(text)
	if err != nil {
		return nil, nil, err
	}
	d, err := u.Scheme.Open(t.Context(), u)
	if err != nil {
		return nil, nil, err
	}
	defer d.Close(t.Context())
	return u, d.(*backend).db.config.Copy().ConnConfig, nil
}

func TestKeywordsMeanWhatTheyDoInPgx(t *testing.T) {
	t.Setenv("PGPORT", "6432")
	t.Setenv("PGAPPNAME", "shop")
	for text, shown := range map[string]string{
		"dbname=shop":                                             "postgres:///shop",
		"host=a,b user='' sslmode=disable":                        "postgres://a,b",
		"host=a,::1 port=1 database=y":                            "postgres://a:1,[::1]:1/y",
		"host=a,b port=1,2 password=":                             "postgres://a:1,b:2",
		"host=/run/postgresql user=me@corp dbname='a/b c'":        "postgres://%2Frun%2Fpostgresql/a/b%20c",
		"TimeZone=Asia/Tokyo\n\thost = a\vpassword = YQ==":        "postgres://a",
		`password='a\' b\\://;c=d'user=u host=a options='-c a=b'`: "postgres://a",
		`host=a password=a\ b'+%41\`:                              "postgres://a",
	} {
		theirs, err := pgx.ParseConfig(text)
		must(t, err)
		u, ours, err := configOf(t, text)
		must(t, err)
		parts := func(c *pgx.ConnConfig) []any {
			return []any{addressesOf(c), c.User, c.Password, c.Database, c.RuntimeParams, c.TLSConfig == nil}
		}
		if !reflect.DeepEqual(parts(ours), parts(theirs)) || u.String() != shown {
			t.Errorf("%s: got %v, shown as %v; want %v and %s", text, parts(ours), u, parts(theirs), shown)
		}
	}
}

func TestKeywordsShareLocksWithAURL(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, url := s.newRole()
	s.exec("GRANT ALL ON SCHEMA " + s.schema + " TO " + role)
	host, port, _ := net.SplitHostPort(s.server.Addr())
	text := fmt.Sprintf("host=%s port=%s user=%s password=hunter2 dbname=postgres schema=%s prefix='a+b c' ttl=1m", host, port, role, s.schema)
	_, err := client(t, text).TryLock(t.Context(), "x")
	must(t, err)
	_, err = client(t, url+"&prefix=a%2Bb%20c").TryLock(t.Context(), "x")
	want(t, "TryLock by URL", err, distlock.ErrHeld)
}

func TestInvalidKeywords(t *testing.T) {
	const server = "port=1 host=127.0.0.1"
	wantAdvice(t, map[string]string{
		server + " user= password=hunter2":           "an empty value as ''",
		server + " password= prefix=billing":         "an empty value as ''",
		server + ";user=app;password=hunter2":        "spaces between",
		server + " dbname=postgres://a:hunter2@b":    "only the URL",
		server + " password=hunter2 password_file=a": "remove one",
		"DSN=" + server + " password=hunter2":        "name of a variable",
	})
}

func TestParameterWithAnAtSign(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	pooled := s.pooled("ignore_startup_parameters=worker")
	for _, url := range []string{s.url() + "&app.worker=w@h:1", pooled.url() + "&worker=w@h:1/a"} {
		must(t, cycle(t.Context(), client(t, url)))
	}
	wantAdvice(t, map[string]string{
		"postgres://127.0.0.1:1/shop?application_name=w@h:1": "connection refused",
		"postgres://127.0.0.1:1/shop?user=me@corp":           "connection refused",
		"postgres://127.0.0.1:1/shop?passfile=/home/me@corp": "connection refused",
		"host=127.0.0.1 port=1 app.worker='a?b=w@h'":         "connection refused",
		"postgres://127.0.0.1:1/shop?worker=w%40h:1":         "connection refused",
	})
}

// In these URLs, the password ends at the last @.
func TestPasswordThatLooksLikeAHost(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	role, _ := s.newRole()
	for _, url := range []string{
		"postgres://127.0.0.1:1/hunter?hunter=hunter@db/shop",
		"postgres://app:a@127.0.0.1:1/hunter?hunter=hunter@db",
		"postgres://" + role + ":hunter2@" + s.server.Addr() + "/hunter?a.b=hunter@db/shop",
	} {
		wantAdvice(t, map[string]string{url: "%2F"})
		u, _, err := configOf(t, url)
		if must(t, err); u.String() != "postgres://..." {
			t.Errorf("%s is shown as %s", url, u)
		}
	}
}

// A password that is not escaped reaches the server as it is, or else the error says how to write it.
func TestSpecialCharactersInAPassword(t *testing.T) {
	t.Parallel()
	passwords := []string{"hunter%41", "hunter%00", "hunter?hunter=a", "a&hunter=%hunter", "a hunter=b", "a&hunter=b"}
	for c := range strings.SplitSeq(" \t!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~é", "") {
		passwords = append(passwords, c+"hunter", "hunter"+c+"hunter", "hunter"+c)
	}
	fix := regexp.MustCompile(`%2[056F]|single quotes`)
	for _, form := range []string{"postgres://app:%s@db/shop", "postgres://app@db/shop?password=%s", "host=db password=%s dbname=shop", "host=db password='%s'"} {
		for _, password := range passwords {
			text := fmt.Sprintf(form, password)
			u, config, err := configOf(t, text)
			if err == nil && config.Password == password {
				continue
			}
			if err == nil {
				err = u.Explain(errors.New(u.String()+": password authentication failed"), 0)
			}
			if !fix.MatchString(err.Error()) || strings.Contains(err.Error(), "hunter") {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
}
