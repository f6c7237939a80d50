package redisnode

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestValueRoundTrip(t *testing.T) {
	v := Value{Owner: "AAAAAAAAAAAAAAAAAAAAAA", Number: 178123456789012, Since: time.UnixMilli(1781234567890), TTL: 30 * time.Second, Metadata: "host 7, x\n\x00 ü"}
	got, err := ParseValue(v.String())
	if err != nil || got != v {
		t.Errorf("ParseValue(%q) = %+v, %v; want %+v", v.String(), got, err, v)
	}
	for _, s := range []string{"", "dl1", "x y z", "dl1  1 2 3 ", "dl1 o x 2 3 m", "dl1 o -1 2 3 m", "dl1 o 1 x 3 m", "dl2 o 1 2 3 m", "dl1 o 1 2 3"} {
		if v, err := ParseValue(s); err == nil {
			t.Errorf("ParseValue(%q) = %+v, want an error", s, v)
		}
	}
}

func TestBucketsAreUsedEvenly(t *testing.T) {
	var n [Buckets]int
	for i := range 100 * Buckets {
		n[Bucket(fmt.Sprint("order/", i))]++
	}
	for b, n := range n {
		if n < 40 || n > 200 {
			t.Errorf("bucket %d has %d of %d names, want about 100", b, n, 100*Buckets)
		}
	}
}

// If the server refuses writes only for now, the error must not be permanent.
func TestProbeWhenServerRefusesWrites(t *testing.T) {
	srv := testbed.Redis(t, testbed.Own())
	c := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	defer c.Close()
	l := Layout{Prefix: "p"}
	if err := c.ConfigSet(t.Context(), "min-replicas-to-write", "1").Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := Probe(t.Context(), c, l, "test 1"); err == nil || redisconn.Permanent(err) || !strings.Contains(err.Error(), "NOREPLICAS") {
		t.Errorf("without enough replicas: %v", err)
	}
	if err := c.Do(t.Context(), "REPLICAOF", "127.0.0.1", "1").Err(); err != nil {
		t.Fatal(err)
	}
	if _, err := Probe(t.Context(), c, l, "test 1"); err == nil || !strings.Contains(err.Error(), "replica of 127.0.0.1:1") {
		t.Errorf("a replica: %v", err)
	}
	if n := c.DBSize(t.Context()).Val(); n != 0 {
		t.Errorf("Probe left %d keys", n)
	}
}

func TestCheckInfo(t *testing.T) {
	for _, test := range []struct {
		info    string
		cluster bool
		want    string // part of the error, or of a warning after "warn:"
	}{
		{"redis_version:6.2.0\r\nrole:master\r\n", false, ""},
		{"redis_version:255.255.255\r\nrole:master\r\n", false, ""},
		{"redis_version:7.4.1\r\nrole:master\r\ncluster_enabled:1\r\n", true, ""},
		{"redis_version:7.4.1\r\nmaxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\n", false, ""},
		{"redis_version:7.4.1\r\nmaxmemory:100\r\nmaxmemory_policy:noeviction\r\n", false, ""},
		{"redis_version:6.0.20\r\nrole:master\r\n", false, ""},
		{"redis_version:5.9\r\n", false, "5.9: 6.0 or newer"},
		{"redis_version:7.0.7\r\ncluster_enabled:1\r\n", false, "pass a *redis.ClusterClient"},
		{"role:master\r\n", false, ""},
		{"redis_version:x.y\r\n", false, ""},
		{"redis_version:7.0.0\r\nrole:active-replica\r\n", false, "KeyDB"},
		{"redis_version:7.4.3\r\ngarnet_version:1.0.50\r\n", false, "Garnet"},
		{"redis_version:7.0.15\r\nslave_read_only:0\r\n", false, "warn:replica-read-only"},
	} {
		field, err := ParseInfo("# Server\r\n" + test.info)
		if err != nil {
			t.Fatal(err)
		}
		c := redis.NewUniversalClient(&redis.UniversalOptions{IsClusterMode: test.cluster})
		r, err := field.Check(c)
		_ = c.Close()
		warning, isWarning := strings.CutPrefix(test.want, "warn:")
		var p *driver.PermanentError
		switch {
		case isWarning && (err != nil || len(r.Warnings) != 1 || !strings.Contains(r.Warnings[0], warning)),
			test.want == "" && (err != nil || len(r.Warnings) > 0),
			!isWarning && test.want != "" && (!errors.As(err, &p) || !strings.Contains(err.Error(), test.want)):
			t.Errorf("%q: warnings %q, error %v; want %q", test.info, r.Warnings, err, test.want)
		}
	}
}

func TestAppendKeys(t *testing.T) {
	l := Layout{Prefix: "p"}
	for _, name := range []string{"n", "a{1}b", strings.Repeat("x", 512)} {
		want := []string{"first", l.Places(name), l.Queue(name), l.Lock(name), l.Clock(name), l.Dead(name, "o"), l.Leases(name)}
		if got := l.AppendKeys([]string{"first"}, name, "o"); !slices.Equal(got, want) {
			t.Errorf("keys are %q, want %q", got, want)
		}
	}
}
