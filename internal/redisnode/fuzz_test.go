package redisnode

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/replytest"
)

// valuePattern is the pattern by which the scripts tell a lock from foreign data.
var valuePattern = regexp.MustCompile(`(?s)^dl1 ([^ \t\n\v\f\r]+) 0*(\d+) 0*(\d+) 0*(\d+) (.*)$`)

func FuzzParseValue(f *testing.F) {
	for _, seed := range []string{
		"dl1 AbCdEfGhIjKlMnOpQrStUv 178123456789012 1781234567890 30000 host 7",
		"dl1 0123456789_-abcdefghij.12 0 0 100 ",
		"dl1 o 1 2 3", "dl1 o 1 -2 3 ", "dl1 o 1 2 -3 ", "dl1 o 1 +2 +3 ", "dl1 o\no 1 2 3 ", "dl1 o 01 02 03 ",
		"dl1 o 288230376151711744 2 3 ", "dl1 o 1 2 9223372036855 ", "dl1 o " + replytest.Long + " 2 3 ",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		v, err := ParseValue(text)
		if replytest.WantShort(t, err); err != nil {
			if v != (Value{}) {
				t.Errorf("%+v with the error %v", v, err)
			}
			return
		}
		if !valuePattern.MatchString(text) {
			t.Fatalf("%q is foreign data for the scripts, but was read as %+v", text, v)
		}
		if want := valuePattern.ReplaceAllString(text, "dl1 $1 $2 $3 $4 $5"); v.String() != want {
			t.Errorf("%q was read as %q", text, v)
		}
		if v.Number >= 1<<58 {
			t.Errorf("number %d does not fit into a token", v.Number)
		}
	})
}

func FuzzValueRoundTrip(f *testing.F) {
	f.Add("AbCdEfGhIjKlMnOpQrStUv.7", uint64(178123456789012), uint64(1781234567890), uint64(30000), "host 7")
	f.Add("0123456789_-abcdefghij", uint64(1<<58-1), uint64(0), uint64(315360000000), " \n\xff")
	owners := regexp.MustCompile(`^[\w.-]+$`)
	f.Fuzz(func(t *testing.T, owner string, number, since, ttl uint64, metadata string) {
		if !owners.MatchString(owner) {
			t.Skip()
		}
		v := Value{
			Owner: owner, Number: number % (1 << 58), Since: time.UnixMilli(int64(since % (1 << 53))),
			TTL: time.Duration(ttl%(1<<43)) * time.Millisecond, Metadata: metadata,
		}
		if got, err := ParseValue(v.String()); got != v || err != nil {
			t.Errorf("%q was read as %+v, %v", v, got, err)
		}
	})
}

// Each reader accepts only the replies of its script.
func FuzzReply(f *testing.F) {
	for _, seed := range []string{
		`0`, `1`, `2`, `-1`, `1.0`, `"1"`, `true`, `null`, `[]`, `"` + replytest.Long + `"`,
		`"dl1 o 1 2 3 m"`, `["dl1 o 1 2 3 m", 500]`, `["dl1 o 1 2 3 m", -1]`, `["dl1 o 1 2 3 m", 9223372036855]`, `["", -2]`, `["", -1]`,
		`["17", ["distlock:{988}:lock:job"]]`, `["0", []]`, `["0", [1]]`,
		`["quarantine", 30000, "grace"]`, `["quarantine", -1, "started"]`, `["quarantine", 9223372036855, "flushed"]`,
	} {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, text string, failed bool) {
		r := redisconn.Reply{Value: replytest.Parse(t, text)}
		if failed {
			r.Err = errors.New("too few replicas")
		}
		list, _ := r.Value.([]any)
		check := func(reader string, err error, right func() bool) {
			t.Helper()
			if replytest.WantShort(t, err); err == nil && (failed || !right()) {
				t.Errorf("%s has misread %.200s (error %v)", reader, text, r.Err)
			}
		}

		owned, err := Owned(r)
		if replytest.WantShort(t, err); owned != ((r.Value == int64(1) || r.Value == needsCopy) && !failed) || (err == nil) != (owned || r.Value == int64(0) && !failed) {
			t.Errorf("Owned of %.200s (error %v) = %v, %v", text, r.Err, owned, err)
		}

		n, err := r.Count()
		check("Count", err, func() bool { return n >= 0 && r.Value == int64(n) })

		began := time.Now()
		v, err := Content(r, "key")
		check("Content", err, func() bool {
			stored, ms := list[0].(string), list[1].(int64)
			switch {
			case v == Value{}:
				return stored == "" && ms == -2
			case !strings.HasPrefix(stored, "dl1 "+v.Owner+" "):
				return false
			case ms < 0:
				return v.Expires.IsZero()
			}
			return v.Expires.Sub(began).Milliseconds() >= min(ms, math.MaxInt32)
		})

		keys, cursor, err := parseScan(r)
		check("scanned", err, func() bool {
			found := []any{}
			for _, key := range keys {
				found = append(found, key)
			}
			return cursor != "" && reflect.DeepEqual(list, []any{cursor, found})
		})

		if q, ok := errors.AsType[*quarantine.Error](new(Guard).Refusal(list)); ok && q != ErrUnchecked {
			if list[0] != "quarantine" || q.Left < 0 || q.Left.Milliseconds() < min(list[1].(int64), math.MaxInt32) || q.Brief != (list[2] == "grace") {
				t.Errorf("%.200s was read as %+v", text, *q)
			}
		}
	})
}

// A list finds the key of each name once, and takes no other key for that of a lock.
func FuzzNames(f *testing.F) {
	f.Add("distlock", "orders/", "orders/42", "distlock:{863}:lock:orders/42")
	f.Add("distlock", "", "a{1}b", "distlock:{915}:done:a{1}b")
	f.Add("distlock", "Gr", "Grüße 1", "distlock:{0251}:lock:Grüße 1")
	f.Add("a:lock:*", "}", "}:lock:{}", "a:lock:*:{1}:lock:")
	f.Fuzz(func(t *testing.T, prefix, start, name, other string) {
		l := Layout{Prefix: prefix}
		if l.Check() != nil {
			t.Skip()
		}
		valid := func(name string) bool {
			return name != "" && len(name) <= 512 && utf8.ValidString(name) && strings.HasPrefix(name, start)
		}
		var want []string
		if valid(name) {
			want = []string{name}
		}
		keys := []string{l.Done(name), l.Lock(name), l.Queue(name), l.Places(name), l.Clock(name), l.Dead(name, name), l.History(Bucket(name)), l.Lock(name)}
		for _, s := range []*Selection{l.Locks(start), l.Marks(start)} {
			if got := s.Names(keys); !slices.Equal(got, want) {
				t.Errorf("names of %q are %q, want %q", s.kind, got, want)
			}
		}
		for _, found := range l.Locks(start).Names([]string{other}) {
			if !valid(found) || l.Lock(found) != other {
				t.Errorf("key %q was taken for the lock %q", other, found)
			}
		}
		for _, key := range append(keys, l.Inbox(name, "client")) {
			_, tag, _ := strings.Cut(key, "{")
			if tag, _, _ = strings.Cut(tag, "}"); tag != fmt.Sprint(Bucket(name)) {
				t.Errorf("key %q is not in the slot of its bucket", key)
			}
		}
	})
}

// deadEnd is a client that sends nothing.
type deadEnd struct{ redis.UniversalClient }

func (deadEnd) Del(ctx context.Context, _ ...string) *redis.IntCmd { return redis.NewIntCmd(ctx) }

const primaryInfo = "# Server\r\nredis_version:7.0.15\r\nredis_mode:standalone\r\nrun_id:1f\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n" +
	"aof_enabled:1\r\nrole:master\r\nconnected_slaves:0\r\nmaster_replid:8371b4fb\r\ncluster_enabled:0\r\n"

// The last line of INFO is one that forbids locks. No text before it can hide it.
func FuzzInfoOfUnfitServer(f *testing.F) {
	for _, seed := range []string{primaryInfo, "", "role", "master_host:" + replytest.Long, "redis_version:5.0." + replytest.Long} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, line := range []string{"role:slave", "redis_mode:sentinel", "server_mode:sentinel", "redis_version:5.0.14", "cluster_enabled:1"} {
			field, err := parsePrimaryInfo(t.Context(), deadEnd{}, Layout{}, text+"\r\n"+line+"\r\n")
			if err == nil {
				_, err = field.Check(deadEnd{})
			}
			if replytest.WantShort(t, err); err == nil {
				t.Errorf("a server with %s passes the check", line)
			}
		}
	})
}

// A server without AUTH repeats the password in its error.
func FuzzPasswordInError(f *testing.F) {
	for _, seed := range []string{"secret", "NOAUTH", "NOPERM", "tls: bad certificate", ", with args beginning with"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, password string) {
		refusal := func(password string) error {
			return fmt.Errorf("ERR unknown command 'auth', with args beginning with: '%s' ", password)
		}
		advise := func(err error) error { return Layout{}.advise(err, Version{}, false, nil) }
		for _, explain := range []func(error) error{redisconn.Classify, advise} {
			if got, want := explain(refusal(password)), explain(refusal("other")); got.Error() != want.Error() {
				t.Errorf("the error depends on the password: %v", got)
			}
		}
	})
}
