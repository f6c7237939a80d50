package redisbackend

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/testbed"
)

func TestCheck(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	for range 2 {
		if err := n.check(); err != nil {
			t.Fatal(err)
		}
	}
	if v := n.raw.Get(t.Context(), n.layout.Version()).Val(); v != wire {
		t.Errorf("version key is %q, want %q", v, wire)
	}
}

// wantCheckError expects that Check returns a permanent error that contains all texts.
func wantCheckError(t *testing.T, addr string, tweak func(*redis.Options), texts ...string) {
	t.Helper()
	n := open(t, addr, nil, func(o *redis.Options) {
		if tweak != nil {
			tweak(o)
		}
	})
	err := n.check()
	wantPermanent(t, err)
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("error %q does not contain %q", err, text)
		}
	}
}

// wantRefusal is like wantCheckError, but also expects that Check leaves no key with the
// prefix. It returns the error.
func wantRefusal(t *testing.T, addr, prefix string, tweak func(*redis.Options), texts ...string) error {
	t.Helper()
	n := open(t, addr, &Options{Prefix: prefix}, tweak)
	err := n.check()
	wantPermanent(t, err)
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("error %q does not contain %q", err, text)
		}
	}
	if left := n.raw.Keys(t.Context(), "*"+prefix+"*").Val(); len(left) != 0 {
		t.Errorf("Check left the keys %q", left)
	}
	return err
}

// newUser creates a user on the server. It returns a function that makes a client log in as
// this user.
func newUser(t *testing.T, addr, name string, rules ...string) func(*redis.Options) {
	t.Helper()
	admin := redis.NewClient(&redis.Options{Addr: addr})
	t.Cleanup(func() {
		admin.Do(context.Background(), "ACL", "DELUSER", name)
		admin.Close()
	})
	args := []any{"ACL", "SETUSER", name, "reset", "on", ">pw"}
	for _, r := range rules {
		args = append(args, r)
	}
	if err := admin.Do(t.Context(), args...).Err(); err != nil {
		t.Fatal(err)
	}
	return func(o *redis.Options) { o.Username, o.Password, o.MaxRetries = name, "pw", -1 }
}

// advisedRules returns the ACL rules in the text of err.
func advisedRules(err error) []string {
	_, rules, _ := strings.Cut(err.Error(), "ACL rules ")
	return strings.Fields(rules)
}

func TestServerIsReplica(t *testing.T) {
	_, replica := testbed.RedisPair(t)
	wantCheckError(t, replica.Addr(), nil, "replica of")
	// Without Check, as after a failover: the server may become the primary again.
	n := open(t, replica.Addr(), nil, noRetries)
	_, err := n.lock(request("n")).Acquire(t.Context())
	wantTransient(t, err)
}

func TestOldServer(t *testing.T) {
	f := newFakeServer(t, func(args []string) string {
		if args[0] == "INFO" {
			return bulk("# Server\r\nredis_version:6.0.16\r\nrole:master\r\n")
		}
		return "+OK\r\n"
	})
	wantCheckError(t, f.addr(), nil, "6.0.16", "6.2 or newer")
}

func TestClusterNeedsClusterClient(t *testing.T) {
	srv := testbed.Redis(t, testbed.RedisArgs("--cluster-enabled", "yes", "--cluster-port", "0"))
	wantCheckError(t, srv.Addr(), nil, "redis.ClusterClient")
}

func TestEvictionWarning(t *testing.T) {
	srv := testbed.Redis(t, testbed.RedisArgs("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"))
	n := open(t, srv.Addr(), nil)
	if err := n.check(); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(fmt.Sprint(n.warnings), "allkeys-lru") {
		t.Errorf("warnings %q, want one about maxmemory-policy", n.warnings)
	}
}

func TestPrefixWithOtherVersion(t *testing.T) {
	n := open(t, testbed.Redis(t).Addr(), nil)
	n.set(n.layout.Version(), "redis 2")
	err := n.check()
	wantPermanent(t, err)
	if !strings.Contains(err.Error(), `"redis 2"`) || !strings.Contains(err.Error(), n.layout.Version()) {
		t.Errorf("error %q does not name both the other version and the key", err)
	}
	if v := n.raw.Get(t.Context(), n.layout.Version()).Val(); v != "redis 2" {
		t.Errorf("the version key became %q", v)
	}
	n.raw.Del(t.Context(), n.layout.Version())
	n.raw.HSet(t.Context(), n.layout.Version(), "a", "b")
	err = n.check()
	wantPermanent(t, err)
}

func TestPassword(t *testing.T) {
	srv := testbed.Redis(t, testbed.RedisArgs("--requirepass", "secret"))
	wantCheckError(t, srv.Addr(), nil, "NOAUTH")
	wantCheckError(t, srv.Addr(), func(o *redis.Options) { o.Password = "wrong" }, "WRONGPASS")
	c := redis.NewClient(&redis.Options{Addr: srv.Addr(), Password: "secret"})
	defer c.Close()
	d, err := newDriver(c, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := d.Check(t.Context()); err != nil {
		t.Error(err)
	}
	if err := d.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestMissingPermissions(t *testing.T) {
	// EVAL comes first, on a server that does not know Check's script yet. If the server knew
	// the script, EVALSHA would run it and write the version key, although EVAL is refused.
	addr := testbed.Redis(t, testbed.Own()).Addr()
	for _, command := range []string{"EVAL", "GET", "SET", "DEL", "PTTL", "PEXPIRE", "TIME", "PUBLISH", "ZADD", "ZREM", "HSET", "HRANDFIELD"} {
		for _, prefix := range []string{"acl-1-" + command, "acl-2-" + command} {
			text := command + ": "
			if command == "EVAL" {
				text = "'eval'"
			}
			wantRefusal(t, addr, prefix, newUser(t, addr, "no"+command, "~*", "&*", "+@all", "-"+command), text, "ACL rules ~"+prefix+":* &"+prefix+":* +eval ")
		}
	}
	wantCheckError(t, addr, newUser(t, addr, "noEVALSHA", "~*", "&*", "+@all", "-evalsha"), "'evalsha'")
	for name, rules := range map[string][]string{
		"otherkeys":  {"~other:*", "&*", "+@all"},
		"readonly":   {"%R~*", "&*", "+@all"},
		"markonly":   {"~acl-3:version", "&*", "+@all"},
		"nochannels": {"~*", "resetchannels", "+@all"},
	} {
		wantRefusal(t, addr, "acl-3", newUser(t, addr, name, rules...), "~acl-3:* ")
	}

	// An administrator removes permissions while a lock is held.
	n := open(t, addr, nil, newUser(t, addr, "later", "~*", "&*", "+@all"))
	g := n.acquire(request("n"))
	newUser(t, addr, "later", "~*", "&*", "+@all", "-time", "-del", "-pexpire")
	_, err := n.lock(request("m")).Acquire(t.Context())
	wantPermanent(t, err)
	wantPermanent(t, g.Release(t.Context()))
	wantPermanent(t, n.renew(g)[0])
}

// The ACL rules in the error are sufficient. Without INFO, Check warns. Without SUBSCRIBE,
// only Subscribe fails.
func TestAdvisedPermissionsSuffice(t *testing.T) {
	addr := testbed.Redis(t).Addr()
	for _, without := range []string{"", "info", "subscribe"} {
		prefix := "advised-" + without
		rules := advisedRules(wantRefusal(t, addr, prefix, newUser(t, addr, prefix)))
		if without != "" {
			rules = append(rules, "-"+without)
		}
		n := open(t, addr, &Options{Prefix: prefix}, newUser(t, addr, prefix, rules...))
		if err := n.check(); err != nil {
			t.Fatal(err)
		}
		if warned := strings.Contains(fmt.Sprint(n.warnings), "INFO"); warned != (without == "info") {
			t.Errorf("without %q: warnings %q", without, n.warnings)
		}
		g := n.acquire(request("n"))
		if err := n.renew(g)[0]; err != nil {
			t.Error(err)
		}
		if err := g.Release(t.Context()); err != nil {
			t.Error(err)
		}
		g = n.acquire(request("n"))
		waiter := n.join(request("n"), fresh)
		n.wantQueued(waiter)
		if info, err := n.Inspect(t.Context(), "n"); err != nil || info.Number != g.Number {
			t.Errorf("Inspect: %+v, %v", info, err)
		}
		if err := n.Remove(t.Context(), "n", g.Number); err != nil {
			t.Error(err)
		}
		n.wantTurn(waiter)
		if without != "subscribe" {
			_, stop := n.mustSubscribe("n")
			stop()
			continue
		}
		_, _, err := n.Subscribe(t.Context(), "n")
		wantPermanent(t, err)
		if !strings.Contains(err.Error(), "'subscribe'") {
			t.Errorf("Subscribe: %v, want the server's refusal", err)
		}
	}
}

func TestDisabledCommands(t *testing.T) {
	srv := testbed.Redis(t, testbed.RedisArgs("--rename-command", "PEXPIRE", "", "--rename-command", "DEL", "remove"))
	wantRefusal(t, srv.Addr(), "absent", noRetries, "PEXPIRE: ", "DEL: ")
}

func TestDisabledScripts(t *testing.T) {
	srv := testbed.Redis(t, testbed.RedisArgs("--rename-command", "EVALSHA", "", "--rename-command", "EVAL", ""))
	wantCheckError(t, srv.Addr(), nil, "unknown command")
}
