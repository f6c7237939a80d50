// Package redistest has what the tests of the Redis and Redlock backends share.
package redistest

import (
	"crypto/rand"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"example.com/distlock/driver"
	"example.com/distlock/internal/optional"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/backendtest"
)

// A Driver keeps each lock on a majority of its servers.
type Driver interface {
	driver.BatchRenewer
	driver.Extender
	driver.Lister
	optional.BatchReader
}

const ttl = time.Hour

// SpoilReplies tests that a driver reports only what its servers have confirmed. It spoils replies
// and fails requests inside go-redis, and compares the results with the keys on the servers. open
// gets one client for each address.
func SpoilReplies(t *testing.T, addrs []string, open func(clients []redis.UniversalClient, prefix string) (Driver, error)) {
	var clients []redis.UniversalClient
	var servers []server
	for _, addr := range addrs {
		c, s := connect(t, &redis.Options{Addr: addr}), newSpoiler(t, addr)
		c.AddHook(s)
		clients, servers = append(clients, c), append(servers, server{connect(t, &redis.Options{Addr: addr}), s})
	}
	for name, property := range map[string]func(*trial){
		"check": check, "acquire": acquire, "renew": renew, "extend": extend, "release": release, "mark": mark, "read": read,
	} {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			layout := redisnode.Layout{Prefix: "t-" + rand.Text()}
			d, err := open(clients, layout.Prefix)
			r := &trial{T: t, ctx: t.Context(), d: d, layout: layout, servers: servers}
			r.must(err)
			defer func() { r.must(d.Close(r.ctx)) }()
			r.heal()
			property(r)
		}))
	}
}

func check(r *trial) {
	r.spoil()
	r.judge("Check", r.d.Check(r.ctx), r.majority(r.layout.Version(), ""), false)
}

func acquire(r *trial) {
	locks, waits := r.locks(false), rapid.Bool().Draw(r.T, "waits")
	r.spoil()
	together(locks, func(l *lock) {
		call := l.Acquire
		if p, ok := l.Marker.(driver.Poller); ok && waits {
			call = p.Poll
		}
		number, err := call(r.ctx)
		r.judge("Acquire", err, r.majority(l.key, l.owner) && r.majority(l.key, fmt.Sprint(" ", number, " ")), l.taken)
	})
	r.heal()
	for _, l := range locks {
		r.eventually("Release has removed what Acquire left", func() bool {
			_ = l.Release(r.ctx)
			return r.count(l.key, l.owner) == 0
		})
	}
}

func renew(r *trial) {
	locks := r.locks(true)
	var batch []driver.Lock
	for _, l := range locks {
		batch = append(batch, l.Marker)
		for _, s := range r.servers {
			r.must(s.Expire(r.ctx, l.key, ttl/2).Err())
		}
	}
	r.spoil()
	for i, err := range r.d.RenewAll(r.ctx, batch) {
		extended := 0
		for _, s := range r.servers {
			if s.TTL(r.ctx, locks[i].key).Val() > ttl/2 {
				extended++
			}
		}
		r.judge("RenewAll", err, extended > len(r.servers)/2, locks[i].taken)
	}
}

func extend(r *trial) {
	locks := r.locks(true)
	r.spoil()
	together(locks, func(l *lock) {
		err, extended := r.d.Extend(r.ctx, l.name, l.number, 2*ttl), 0
		for _, s := range r.servers {
			if s.TTL(r.ctx, l.key).Val() > ttl {
				extended++
			}
		}
		r.judge("Extend", err, extended > len(r.servers)/2 && r.majority(l.key, l.owner), l.taken)
	})
}

func release(r *trial) {
	locks, force := r.locks(true), rapid.Bool().Draw(r.T, "force")
	r.spoil()
	together(locks, func(l *lock) {
		for range 2 { // distlock repeats a release that has failed
			var err error
			if force {
				err = r.d.Remove(r.ctx, l.name, l.number)
			} else {
				err = l.Release(r.ctx)
			}
			r.judge("Release or Remove", err, !r.majority(l.key, l.owner), l.taken)
			if err == nil || force {
				return
			}
		}
	})
}

func mark(r *trial) {
	locks := r.locks(true)
	r.spoil()
	together(locks, func(l *lock) {
		r.judge("Mark", l.Mark(r.ctx, ttl), r.majority(r.layout.Done(l.name), l.owner), l.taken)
	})
}

func read(r *trial) {
	locks := r.locks(true)
	for _, l := range locks {
		if !l.taken {
			r.must(l.Mark(r.ctx, ttl))
		}
	}
	r.spoil()
	together(locks, func(l *lock) {
		info, err := r.d.Inspect(r.ctx, l.name)
		r.judge("Inspect", err, r.majority(l.key, fmt.Sprint(" ", info.Number, " ")) && info.Waiters == 0, false)
		if marked, err := l.Marked(r.ctx); !marked || l.taken { // one server is enough to prove a mark
			r.judge("Marked", err, marked != l.taken, false)
		}
	})
	var names []string
	for _, l := range locks {
		names = append(names, l.name)
	}
	for i, reading := range r.d.ReadAll(r.ctx, names) {
		stored := func(number uint64) bool { return r.majority(locks[i].key, fmt.Sprint(" ", number, " ")) }
		r.judge("ReadAll", reading.Err, slices.ContainsFunc(reading.Numbers, stored), false)
	}
	entries, err := backendtest.ReadList(r.ctx, r.d.Locks(""))
	r.judge("Locks", err, len(entries) == len(locks), false)
	_, err = r.d.Forget(r.ctx, locks[0].name)
	if err == nil && r.count(r.layout.Done(locks[0].name), "") > 0 {
		r.Error("Forget has succeeded, but a server still has the mark")
	}
}
