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
	"example.com/distlock/internal/lib/serverurl"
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
	return u, d.(*backend).db.pool.Config().ConnConfig, nil
}

func TestKeywordsMeanWhatTheyDoInPgx(t *testing.T) {
	t.Setenv("PGPORT", "6432")
	t.Setenv("PGAPPNAME", "shop")
	for text, shown := range map[string]string{
		"dbname=shop":                                             "postgres:///shop",
		"host=a,b user='' sslmode=disable":                        "postgres://a,b",
		"host=a,::1 port=1 dbname=x database=y":                   "postgres://a:1,[::1]:1/y",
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
			return []any{hostsOf(c), c.User, c.Password, c.Database, c.RuntimeParams, c.TLSConfig == nil}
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
	for _, param := range []string{"application_name=w@h:1", "app.worker=w@h:1", "ignored_by_pgbouncer=w%40h:1"} {
		_, _, err := configOf(t, "postgres://db:5432/shop?"+param)
		want(t, param, err, nil)
	}
}

// A password that is not escaped reaches the server as it is, or else the error says how to write it.
func TestSpecialCharactersInAPassword(t *testing.T) {
	t.Parallel()
	passwords := []string{"hunter%41", "hunter%00", "1/hunter?hunter=hunter", "1/hunter?a_b=hunter", "a@hunter/hunter?hunter=hunter", "hunter?hunter=a", "a&hunter=%hunter", "a hunter=b", "a&hunter=b"}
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
