package redisnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/redisconn"
)

const (
	lookEvery   = 10 * time.Second // while the Client is in use: for restarts, the eviction policy and expired copies
	lookTimeout = 5 * time.Second  // in the background
)

var (
	lookScript = redisconn.NewScript(NodeSource +
		fmt.Sprintf("local grace, youngSeconds = %d, %d\n", grace.Milliseconds(), youngSeconds) + lua("look.lua"))

	// openScript returns the record if it allows grants, and otherwise ''.
	openScript = redisconn.NewScript(NodeSource + "return quarantine(KEYS[1], Terms(ARGV, 1), true) and '' or redis.call('GET', KEYS[1])")
)

// An evidence is what a client knows about the past of a server's address. look.lua describes the values.
type evidence string

const (
	idle    evidence = "idle"
	recent  evidence = "recent"
	holder  evidence = "holder"
	upgrade evidence = "upgrade"
)

func (g *Guard) evidence() evidence {
	switch t := g.traits.Load(); {
	case t.sharded: // a slot that has moved would look like a server that was replaced
		return idle
	case t.record == "" && g.probed.age() < lookTimeout: // so would a bucket that the first sweep has yet to reach
		return idle
	case g.used.isSet() && g.Holding():
		return holder
	case g.used.age() < quarantine.Recently:
		return recent
	}
	return idle
}

// Look brings the record for a lock up to date. It returns a *quarantine.Error if the server grants nothing yet.
func (g *Guard) Look(ctx context.Context, name string) error {
	return g.look(ctx, g.bucket(name), g.layout.Lock(name), g.evidence())
}

// Notice is Look for a bucket, whether or not the server is in quarantine.
func (g *Guard) Notice(ctx context.Context, bucket int) error {
	if g.traits.Load().record != "" {
		bucket = 0
	}
	return ignorePause(g.look(ctx, bucket, g.layout.History(bucket), g.evidence()))
}

func ignorePause(err error) error {
	if _, paused := errors.AsType[*quarantine.Error](err); paused {
		return nil
	}
	return err
}

// look runs look.lua on the server that has the key route. If that changes the record, it also sweeps.
func (g *Guard) look(ctx context.Context, bucket int, route string, e evidence) error {
	if !g.On() || g.layout.Visitor {
		return nil
	}
	g.looked.set()
	args, err := g.lookArgs(ctx, bucket, e)
	if err != nil {
		return err
	}
	r := g.run(ctx, g.lookCall(bucket, route, args))[0]
	reply, _ := r.Value.([]any)
	switch {
	case redisconn.WrongType(r.Err):
		return Conflict(g.layout.History(bucket))
	case len(reply) < 3:
		return cmp.Or(r.Err, redisconn.Unexpected(r.Value))
	}
	record, _ := reply[0].(string)
	if g.learn(record); e == holder {
		g.testified.Store(&record)
	}
	g.recheckIfNew(record)
	if g.evictable.Store(reply[2] == int64(1)); g.evictable.Load() {
		g.startTicks() // also in a pause, which must not begin again
	}
	if reply[1] == int64(1) && g.traits.Load().record == "" {
		g.inBackground(ctx, func(ctx context.Context) { g.sweepOnce(ctx, bucket, record, args) })
	}
	refusal, _ := reply[len(reply)-1].([]any)
	return g.Refusal(refusal)
}

// recheckIfNew makes the Client check its locks if a single server has another record than at the last look.
func (g *Guard) recheckIfNew(record string) {
	if g.traits.Load().record == "" {
		return
	}
	if last := g.record.Swap(&record); last != nil && *last != record {
		g.Recheck()
	}
}

// learn takes the content of a record.
func (g *Guard) learn(record string) {
	fields := strings.Fields(record)
	if len(fields) != 6 {
		return
	}
	if g.runID.Store(&fields[5]); fields[3] == "1" && !g.traits.Load().bare {
		g.copies.Store(true)
	}
}

func (g *Guard) lookCall(bucket int, route string, args []any) redisconn.Call {
	l := g.layout
	return redisconn.Call{Script: lookScript, Keys: []string{route, l.History(bucket), l.Copies(bucket), l.Due(bucket)}, Args: args}
}

// lookArgs returns the arguments of look.lua for the server that has a bucket.
func (g *Guard) lookArgs(ctx context.Context, bucket int, e evidence) ([]any, error) {
	t := g.traits.Load()
	var told string
	if t.blind {
		var err error
		told, err = task.Await(ctx, func() (string, error) { return g.tell(ctx, bucket) }) // go-redis may ignore ctx
		if err != nil {
			return nil, redisconn.Classify(err)
		}
	}
	return g.AppendTerms([]any{string(e), t.loopback, *cmp.Or(g.runID.Load(), new("")), told}), nil
}

// tell returns the lines of INFO that look.lua needs, for a server whose scripts cannot ask.
func (g *Guard) tell(ctx context.Context, bucket int) (string, error) {
	server := g.serverOf(ctx, bucket)
	info, err := readInfo(ctx, server, *g.layout)
	if err != nil {
		return "", err
	}
	if err := info.checkID(); err != nil {
		return "", err
	}
	var told strings.Builder
	told.WriteString("\nmaster_replid:" + info.id())
	for _, name := range []string{"second_repl_offset", "run_id", "uptime_in_seconds", "maxmemory_policy", "evicted_keys"} {
		if value, ok := info[name]; ok {
			fmt.Fprintf(&told, "\n%s:%.40s", name, value)
		}
	}
	stats, err := server.Info(ctx, "commandstats").Result()
	for _, command := range []string{"cmdstat_flushall:", "cmdstat_flushdb:", "cmdstat_swapdb:"} {
		if strings.Contains(stats, command) {
			told.WriteString("\n" + command)
		}
	}
	if err != nil && !redisconn.IsAnswer(err) { // not every service has that section
		return "", err
	}
	return told.String(), nil
}

// confirm does after a grant what the script could not do before it: it compares the record with the server's ID.
func (g *Guard) confirm(ctx context.Context, name string) error {
	current, err := task.Await(ctx, func() (bool, error) { return g.recordIsCurrent(ctx, name) }) // go-redis may ignore ctx
	if err != nil {
		return err // never permanent, since the caller must release the lock
	}
	if current {
		return nil
	}
	return g.Look(ctx, name)
}

// recordIsCurrent reports whether the record for name has the present ID of its server.
func (g *Guard) recordIsCurrent(ctx context.Context, name string) (bool, error) {
	calls := []redisconn.Call{{Script: openScript, Keys: []string{g.Record(name)}, Args: g.AppendTerms(nil)}}
	records, infos := redisconn.RunAll(ctx, g.serverOf(ctx, g.bucket(name)), calls, func(p redis.Pipeliner) *redis.Cmd {
		return p.Do(ctx, "INFO", g.traits.Load().idSection)
	})
	latest := infos[len(infos)-1]
	if latest.Err != nil {
		return false, latest.Err
	}
	record, _ := records[0].Value.(string)
	text, _ := latest.Value.(string)
	info, _ := ParseInfo(text)
	return strings.HasPrefix(record, info.id()+" "), nil
}

// lookSometimes starts a look in the background if the last one was long ago.
func (g *Guard) lookSometimes(name string) {
	if g.looked.claim(lookEvery) {
		go func() {
			ctx, cancel := context.WithTimeout(g.closed, lookTimeout)
			defer cancel()
			_ = g.Look(ctx, name) // no grant depends on it
		}()
	}
}
