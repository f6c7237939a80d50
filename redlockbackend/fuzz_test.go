package redlockbackend

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/replytest"
	"example.com/distlock/redlockbackend/internal/conn"
)

func FuzzVote(f *testing.F) {
	for _, seed := range []string{
		`["accepted", "178123456789012"]`, `["granted", "178123456789012"]`, `["granted", "18446744073709551615"]`, `["accepted", 5]`,
		`["dead", "5"]`, `["behind", "5"]`, `["lost", "5"]`, `["quarantine", 5, 1]`, `["conflict", "` + replytest.Long + `"]`,
		`["held", "5", 30000, "o", "host 7"]`, `["held", "5", -1, "o", ""]`, `["held", "5", 9223372036854775807, "o", ""]`, `null`,
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		reply := replytest.Parse(t, text)
		v, err := parseVote(redisconn.Reply{Value: reply})
		if replytest.WantShort(t, err); err != nil {
			if v != (vote{}) {
				t.Errorf("%+v with the error %v", v, err)
			}
			return
		}
		list := reply.([]any)
		if list[0] != v.verdict || strings.TrimLeft(list[1].(string), "0") != strings.TrimLeft(strconv.FormatUint(v.counter, 10), "0") {
			t.Fatalf("%.200s was read as %+v", text, v)
		}
		var b ballot
		switch b.add(nil, v); {
		case v.granted():
			if number, _ := b.nextNumber(1); number <= v.counter {
				t.Errorf("tokens out of order: the number after %d is %d", v.counter, number)
			}
		case v.verdict == "held":
			held := b.refusal(1, 0)
			if held.Remaining <= 0 || held.Remaining.Milliseconds() < min(list[2].(int64), math.MaxInt32) || held.Metadata != list[4] {
				t.Errorf("%.200s was read as %+v", text, *held)
			}
		}
	})
}

// A list reports a number only if a majority of the nodes can have it for one owner. Each node's value
// takes two bytes: its owner and its number.
func FuzzMajorityOfValues(f *testing.F) {
	f.Add([]byte("a7a7a7b9b9"))
	f.Add([]byte("a5a7a\x00"))
	f.Add([]byte("a7a8a9a6a5"))
	f.Fuzz(func(t *testing.T, data []byte) {
		const n, majority = 5, 3
		var items []redisnode.Value
		for pair := range slices.Chunk(data[:min(len(data)/2, n)*2], 2) {
			items = append(items, redisnode.Value{Owner: string(pair[:1]), Number: uint64(pair[1])})
		}
		var v redisnode.Value
		if most := mostCommon(items); len(most) >= majority {
			v = merge(most, n, majority)
		}
		copies := make(map[redisnode.Value]int)
		others := 0 // the owner's nodes with another number
		for _, item := range items {
			if copies[item]++; copies[item] == majority && item.Number != 0 && v.Number < item.Number {
				t.Errorf("a majority has %+v, but the result is %+v", item, v)
			}
			if item.Owner == v.Owner && item.Number != v.Number {
				others++
			}
		}
		if v.Number != 0 && (copies[v] == 0 || n-others < majority) {
			t.Errorf("no majority can have %+v: %+v", v, items)
		}
	})
}

// A waiter is notified only after a majority of messages for one owner. Each line is a message.
func FuzzReleaseMessages(f *testing.F) {
	f.Add("AbCdEfGhIjKlMnOpQrStUv.7\nAbCdEfGhIjKlMnOpQrStUv.7*\nAbCdEfGhIjKlMnOpQrStUv.7")
	f.Add("a.1\na.2\nb.1\na.1**")
	f.Add("a.1*\n\n*")
	f.Fuzz(func(t *testing.T, lines string) {
		const majority = 3
		s := &subscription{released: make(chan struct{}, 1), published: make(map[string]int)}
		seen := make(map[string]int)
		for text := range strings.SplitSeq(lines, "\n") {
			n := new(conn.Node)
			s.onRelease(n, text, majority)
			owner := strings.TrimSuffix(text, "*")
			seen[owner]++
			if notified := len(s.released) > 0; notified != (seen[owner] == majority) || (s.gate.node == n) != (owner != text) {
				t.Fatalf("after %d messages of %q: notified is %v, and gate is %v", seen[owner], text, notified, s.gate.node == n)
			} else if notified {
				return
			}
		}
	})
}

// fuzzStored fuzzes what another program may store on a real node. Each run has the name "n" to
// itself, and cleans up after it.
func fuzzStored(f *testing.F, seeds []string, run func(t *testing.T, r *testDriver, stored string)) {
	for _, seed := range seeds {
		f.Add(seed)
	}
	s := testbed.RedisNodes(f, 1)
	base := open(f, s, testbed.Addrs(s), &Options{NodeTimeout: ttl})
	f.Fuzz(func(t *testing.T, stored string) {
		r := &testDriver{backend: base.backend, nodes: base.nodes, raw: base.raw, t: t}
		defer r.raw[0].Del(t.Context(), r.layout.Lock("n"), r.layout.Clock("n"))
		run(t, r, stored)
	})
}

// No value of others gives us the lock, and none that Inspect shows is beyond ForceUnlock.
func FuzzStoredLock(f *testing.F) {
	fuzzStored(f, []string{
		"dl1 AbCdEfGhIjKlMnOpQrStUv.7 178123456789012 1781234567890 30000 host 7", "dl1 0123456789_-abcdefghij.12 0 0 100 ",
		"", "dl1 o 1 2 3 ", "dl1 o.x 1 2 3 ", "dl1 .1 1 2 3 ", "dl1 o.1.2 1 2 3 ", "dl1 o.1 1 2 -3 ", "dl1 o.0 1 2 3 ", "dl1 o.1 1 2 3 " + replytest.Long,
	}, func(t *testing.T, r *testDriver, stored string) {
		ctx, l, raw := t.Context(), r.lock(request("n")), r.raw[0]
		if err := raw.Set(ctx, l.keys.lock, stored, 0).Err(); err != nil {
			t.Fatal(err)
		}
		_, refusal := l.Acquire(ctx)
		if replytest.WantShort(t, refusal); refusal == nil {
			t.Fatalf("two holders at once: the key has %q", stored)
		}
		l.nodes[0].has = true // so that Release asks the node
		for _, err := range []error{l.Renew(ctx), l.Mark(ctx, ttl), l.Release(ctx)} {
			if !errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("%v, want ErrNotHeld", err)
			}
		}
		if raw.Get(ctx, l.keys.lock).Val() != stored || raw.PTTL(ctx, l.keys.lock).Val() != -1 {
			t.Error("the key was changed")
		}

		info, err := r.Inspect(ctx, "n")
		if err != nil || info.Number == 0 {
			return
		}
		err = r.Remove(ctx, "n", info.Number)
		left := raw.Exists(ctx, l.keys.lock).Val() == 1
		if isLock := errors.Is(refusal, driver.ErrHeld); left != (err != nil) || left && !task.IsPermanent(err) || !isLock && !left {
			t.Errorf("Remove of %q: %v, and the key exists: %v; Acquire: %v", stored, err, left, refusal)
		}
	})
}

// Each script that writes the clock key only raises it, and leaves foreign data alone.
func FuzzStoredClock(f *testing.F) {
	fuzzStored(f, []string{
		"178123456789012", "9007199254740991", "9007199254740992", "0", "", "-5", "nan", "0x10", "1e3", "1.5", " 7",
	}, func(t *testing.T, r *testDriver, stored string) {
		ctx, raw, key := t.Context(), r.raw[0], r.layout.Clock("n")
		last, foreign := strconv.ParseUint(stored, 10, 53)
		set := func() {
			if err := raw.Set(ctx, key, stored, 0).Err(); err != nil {
				t.Fatal(err)
			}
		}
		check := func(script string, number uint64, err error) {
			t.Helper()
			now := raw.Get(ctx, key).Val()
			if foreign != nil && (now != stored || err == nil) || foreign == nil && (err != nil || number <= last || now != strconv.FormatUint(number, 10)) {
				t.Errorf("%s: number %d (%v) and clock %q after %q", script, number, err, now, stored)
			}
		}

		set()
		number, err := r.lock(request("n")).Acquire(ctx)
		check("acquire", number, err)

		raw.Del(ctx, key, r.layout.Lock("n"))
		l := r.mustAcquire(request("n")).lock
		l.number = max(l.number, last) + 1
		set()
		_, err = l.acceptOn(r.nodes[0], l.try, l.number)
		check("accept", l.number, err)

		r.deleteKey(0, "n")
		set()
		refill := l.refillCall(r.nodes[0], time.Now())
		_, err = refill.Script.Run(ctx, raw, refill.Keys, refill.Args...).Count()
		check("refill", l.number, cmp.Or(err, foreign)) // a refill may ignore foreign data
	})
}
