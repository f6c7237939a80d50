//go:build compat

package compat

import (
	"strings"
	"testing"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisnode"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/redlockbackend"
)

// A siteWithoutInfo has servers on which a process of the release runs without INFO, and so keeps copies in each bucket.
type siteWithoutInfo struct {
	t      *testing.T
	addrs  []string
	url    string
	layout redisnode.Layout
	old    *process
}

func startWithoutInfo(t *testing.T, backend, policy string, released version) siteWithoutInfo {
	user := testbed.RedisUser("app", "secret", "~*", "&*", "+@all", "-@dangerous")
	addrs := testbed.Addrs(testbed.RedisNodes(t, redisNodes[backend], testbed.Own(), user, testbed.RedisArgs("--maxmemory-policy", policy)))
	endQuarantine(t, backend, addrs)
	url := strings.Replace(redisURL(backend, addrs, ""), "://", "://app:secret@", 1)
	s := siteWithoutInfo{t, addrs, url, redisLayouts[backend], released.open(t, url)}
	s.old.expect("granted", "probe %q", "first")
	s.awaitKey(s.layout.Copies(1))
	return s
}

func (s siteWithoutInfo) awaitKey(key string) {
	for _, addr := range s.addrs {
		c := admin(s.t, addr)
		eventually(s.t, addr+" has "+key, func() bool { return c.Exists(s.t.Context(), key).Val() == 1 })
	}
}

// store lets the old process leave a hold and a mark on all servers, and returns the hold's token.
func (s siteWithoutInfo) store() distlock.Token {
	s.old.expect("ran", "once %q", "job")
	hold := token(s.t, s.old.ask("detach %q", "hold"))
	s.awaitKey(s.layout.Lock("hold"))
	return hold
}

func (s siteWithoutInfo) do(command ...any) {
	for _, addr := range s.addrs {
		must(s.t, admin(s.t, addr).Do(s.t.Context(), command...).Err())
	}
}

// upgrade allows INFO, and returns a Client of the working tree that has made its first call.
func (s siteWithoutInfo) upgrade() *distlock.Client {
	s.do("ACL", "SETUSER", "app", "+info")
	c, err := distlock.Open(s.t.Context(), s.url)
	must(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	must(s.t, c.Ping(s.t.Context()))
	return c
}

// checkRemoval checks that p finds neither the hold nor the mark after c has removed them.
func (s siteWithoutInfo) checkRemoval(c *distlock.Client, hold distlock.Token, p *process) {
	must(s.t, c.ForceUnlock(s.t.Context(), "hold", hold))
	_, err := c.Forget(s.t.Context(), "job")
	must(s.t, err)
	eventually(s.t, "the lock is free", func() bool { return p.ask("probe %q", "hold") == "granted" }) // also on the slowest node
	p.expect("ran", "once %q", "job")
}

// testInfoAdded follows the upgrade step for a user of the release that may not call INFO.
func testInfoAdded(t *testing.T, backend string, released, current version) {
	t.Run("after a stop, on servers that evict", func(t *testing.T) {
		s := startWithoutInfo(t, backend, "volatile-lru", released)
		hold := s.store()
		s.old.close()
		s.do("DEL", s.layout.Lock("hold"), s.layout.Done("job"))
		c, upgraded := s.upgrade(), current.open(t, s.url)
		refused(t, upgraded, "hold")
		upgraded.expect("skipped", "once %q", "job")
		s.checkRemoval(c, hold, upgraded)
	})
	t.Run("commands before the stop, on servers that evict", func(t *testing.T) {
		s := startWithoutInfo(t, backend, "volatile-lru", released)
		s.store()
		s.old.ask("lock %q", "held")
		s.awaitKey(s.layout.Lock("held"))
		s.do("ACL", "SETUSER", "app", "+info")
		current.printJSON(t, "check", s.url, nil)
		s.old.expect("ok", "unlock %q", "held")
		current.printJSON(t, "list", s.url, nil)
		s.old.expect("granted", "probe %q", "held")
		s.do("DEL", s.layout.Lock("hold"), s.layout.Done("job"))
		refused(t, s.old, "hold")
		s.old.expect("skipped", "once %q", "job")
	})
	t.Run("beside the release, on servers that do not", func(t *testing.T) {
		s := startWithoutInfo(t, backend, "noeviction", released)
		s.old.ask("lock %q", "held")
		c, upgraded := s.upgrade(), current.open(t, s.url)
		refused(t, upgraded, "held")
		s.old.expect("ok", "unlock %q", "held")
		eventually(t, "the lock is free", func() bool { return upgraded.ask("probe %q", "held") == "granted" })
		s.checkRemoval(c, s.store(), s.old)
	})
}
