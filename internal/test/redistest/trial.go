package redistest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"pgregory.net/rapid"

	"example.com/distlock/driver"
	"example.com/distlock/internal/redisnode"
)

// A trial is one run of a property, with a new driver and prefix.
type trial struct {
	*rapid.T
	ctx     context.Context
	d       Driver
	layout  redisnode.Layout
	servers []server
	faults  []fault // one for each server
}

type server struct {
	*redis.Client // without faults
	spoiler       *spoiler
}

type lock struct {
	driver.Marker
	name, key, owner string
	number           uint64
	taken            bool // a rival has the lock
}

// locks returns a few locks, after it has acquired them if acquired is set. It gives some of
// them to a rival.
func (r *trial) locks(acquired bool) (locks []*lock) {
	r.must(r.d.Check(r.ctx))
	rival := redisnode.Value{Owner: "rival.1", Number: 1, Since: time.Now(), TTL: ttl}
	for i, taken := range rapid.SliceOfN(rapid.Bool(), 1, 4).Draw(r.T, "taken") {
		l := &lock{name: fmt.Sprint(i), owner: rand.Text()[:22], taken: taken}
		l.key = r.layout.Lock(l.name)
		l.Marker = r.d.NewLock(driver.Request{Name: l.name, Owner: l.owner, TTL: ttl}).(driver.Marker)
		if acquired {
			var err error
			l.number, err = l.Acquire(r.ctx)
			r.must(err)
			r.eventually("all servers have granted the lock", func() bool { return r.count(l.key, l.owner) == len(r.servers) })
		}
		if taken {
			for _, s := range r.servers {
				r.must(s.Set(r.ctx, l.key, rival.String(), ttl).Err())
			}
		}
		locks = append(locks, l)
	}
	return locks
}

// together calls f for all locks at once, so that calls share requests.
func together(locks []*lock, f func(*lock)) {
	var wg sync.WaitGroup
	for _, l := range locks {
		wg.Go(func() { f(l) })
	}
	wg.Wait()
}

func (r *trial) spoil() {
	for _, s := range r.servers {
		f := faults.Draw(r.T, "fault")
		r.faults = append(r.faults, f)
		s.spoiler.fault.Store(&f)
	}
}

func (r *trial) heal() {
	for _, s := range r.servers {
		s.spoiler.fault.Store(&fault{})
	}
}

// judge checks the error of a call. done says whether the keys on the servers justify a success,
// and taken whether they justify ErrHeld or ErrNotHeld.
func (r *trial) judge(call string, err error, done, taken bool) {
	r.Helper()
	refusal := errors.Is(err, driver.ErrHeld) || errors.Is(err, driver.ErrNotHeld)
	answered := err == nil || refusal
	heard := slices.DeleteFunc(slices.Clone(r.faults), fault.total)
	switch {
	case err == nil && !done, refusal && !taken:
		r.Errorf("%s = %v, but the keys on the servers say otherwise", call, err)
	case answered && len(heard) <= len(r.servers)/2:
		r.Errorf("%s = %v without the replies of a majority", call, err)
	case !answered && !slices.ContainsFunc(r.faults, func(f fault) bool { return f.Kind != "" }):
		r.Errorf("%s = %v without a fault", call, err)
	case errors.As(err, new(*driver.PermanentError)) && !slices.ContainsFunc(r.faults, fault.permanent):
		r.Errorf("%s = %v, a permanent error", call, err)
	}
}

// count returns the number of servers on which key exists and contains text.
func (r *trial) count(key, text string) (n int) {
	for _, s := range r.servers {
		value, err := s.Get(r.ctx, key).Result()
		if err != nil && !errors.Is(err, redis.Nil) {
			r.Error(err)
		}
		if err == nil && strings.Contains(value, text) {
			n++
		}
	}
	return n
}

func (r *trial) majority(key, text string) bool { return r.count(key, text) > len(r.servers)/2 }

func (r *trial) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *trial) eventually(what string, cond func() bool) {
	r.Helper()
	for end := time.Now().Add(30 * time.Second); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			r.Fatalf("timed out waiting until %s", what)
		}
	}
}
