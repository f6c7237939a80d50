package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

// stories lists all stories, in the order in which they build on each other.
var stories = []story{
	oversell, evolution, release, watchdog, reentry, fairness, counter, redlock,
	pause, clock, partition, failover, amnesia,
}

type story struct {
	name     string
	question string // one line that the story answers
	setting  string // what a reader must know before the first scene
	scenes   []scene
	answer   string // one sentence, true if all scenes have happened
}

type scene struct {
	title   string
	on      []backend // the scene is played once on each; nil if it needs no lock server
	holders holders   // how an attack must end; empty in other scenes
	play    func(*stage) (conclusion string)

	interactive bool // the user causes the faults
}

type backend string

const (
	onRedis     backend = "Redis"
	onRedlock   backend = "Redlock"
	onZooKeeper backend = "ZooKeeper"
	onEtcd      backend = "etcd"
)

var (
	everyBackend = []backend{onRedis, onRedlock, onZooKeeper, onEtcd}
	onlyRedis    = []backend{onRedis}
	onlyRedlock  = []backend{onRedlock}
	bothRedis    = []backend{onRedis, onRedlock}
	consensus    = []backend{onZooKeeper, onEtcd}
)

// A take is a scene on one backend.
type take struct {
	story string
	scene
	backend backend
	err     error // why it did not happen
	took    time.Duration
}

// takes returns the takes of the story that need no other backends than these.
func (st story) takes(backends []backend) []take {
	var takes []take
	for _, sc := range st.scenes {
		if sc.on == nil {
			takes = append(takes, take{story: st.name, scene: sc})
		}
		for _, b := range sc.on {
			if slices.Contains(backends, b) {
				takes = append(takes, take{story: st.name, scene: sc, backend: b})
			}
		}
	}
	if !slices.ContainsFunc(takes, func(t take) bool { return t.backend != "" }) {
		return nil
	}
	return takes
}

// Config says which stories to play, and where.
type Config struct {
	// Stories contains names of stories, or "all".
	Stories []string

	// Backends limits the scenes to those on these backends. Default: all.
	Backends []string

	// Redis, ZooKeeper and Etcd contain the host:port addresses of running servers. Redis has
	// one or five. Scenes that harm servers never use them. Default: Run starts servers.
	Redis, ZooKeeper, Etcd []string

	// Provider says how to start servers: processes or containers. Default: processes.
	Provider string
}

// ErrInvalid means that a Config is invalid. Nothing was started.
var ErrInvalid = errors.New("invalid argument")

// Run plays stories and writes their timelines to out. It returns an error unless all scenes
// have happened. A program that calls Run must handle [ActorCommand].
func Run(ctx context.Context, cfg Config, out io.Writer) (err error) {
	chosen, backends, err := cfg.check(stories)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	pool := newPool(cfg)
	defer func() { err = errors.Join(err, pool.close()) }()

	p := printer{out}
	var played []take
	for _, st := range chosen {
		p.beginStory(st)
		takes := st.takes(backends)
		for i := range takes {
			t, start := &takes[i], time.Now()
			p.beginTake(*t, i+1, len(takes))
			conclusion, err := newStage(ctx, pool, p, t.backend).play(t.scene)
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			t.err, t.took = err, time.Since(start)
			p.endTake(conclusion, err)
		}
		p.endStory(st, takes)
		played = append(played, takes...)
	}
	if len(chosen) > 1 {
		p.summary(chosen, played)
	}
	if n := failures(played); n > 0 {
		return fmt.Errorf("%d of %d scenes did not happen", n, len(played))
	}
	return nil
}

func failures(takes []take) (n int) {
	for _, t := range takes {
		if t.err != nil {
			n++
		}
	}
	return n
}

// check returns the stories and backends that cfg chooses.
func (cfg Config) check(stories []story) (chosen []story, backends []backend, err error) {
	for _, name := range cfg.Backends {
		i := slices.IndexFunc(everyBackend, func(b backend) bool { return strings.EqualFold(string(b), name) })
		if i < 0 {
			return nil, nil, fmt.Errorf("unknown backend %q: choose from redis, redlock, zookeeper, etcd", name)
		}
		backends = append(backends, everyBackend[i])
	}
	if backends == nil {
		backends = everyBackend
	}
	names := []string{"all"}
	for _, st := range stories {
		names = append(names, st.name)
		named, playable := slices.Contains(cfg.Stories, st.name), st.takes(backends) != nil
		if named && !playable {
			return nil, nil, fmt.Errorf("story %s has no scene on %s", st.name, strings.Join(cfg.Backends, " or "))
		}
		if named || playable && slices.Contains(cfg.Stories, "all") {
			chosen = append(chosen, st)
		}
	}
	for _, name := range cfg.Stories {
		if !slices.Contains(names, name) {
			return nil, nil, fmt.Errorf("unknown story %q: choose from %s", name, strings.Join(names, ", "))
		}
	}
	return chosen, backends, cfg.checkServers()
}

func (cfg Config) checkServers() error {
	if !slices.Contains([]string{"", "containers", "processes"}, cfg.Provider) {
		return fmt.Errorf("unknown provider %q: choose processes or containers", cfg.Provider)
	}
	if n := len(cfg.Redis); n > 1 && n != redlockNodes {
		return fmt.Errorf("redis has %d addresses: give one, or %d for Redlock", n, redlockNodes)
	}
	for field, addrs := range map[string][]string{"redis": cfg.Redis, "zookeeper": cfg.ZooKeeper, "etcd": cfg.Etcd} {
		for i, addr := range addrs {
			_, port, _ := net.SplitHostPort(addr)
			if _, err := strconv.ParseUint(port, 10, 16); err != nil || strings.ContainsAny(addr, "@/") {
				return fmt.Errorf("%s address %d must be host:port", field, i+1) // it may contain a password
			}
			if slices.Contains(addrs[:i], addr) {
				return fmt.Errorf("%s address %s must not appear twice", field, addr)
			}
		}
	}
	return nil
}
