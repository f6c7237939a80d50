package redisbackend

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/quarantine"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/redisnode"
	"example.com/distlock/internal/test/replytest"
)

// isDecimal reports whether text is n, with or without leading zeros.
func isDecimal(text string, n uint64) bool {
	return text != "" && strings.TrimLeft(text, "0") == strings.TrimLeft(strconv.FormatUint(n, 10), "0")
}

func FuzzAcquireReply(f *testing.F) {
	for _, seed := range []string{
		`"178123456789012"`, `"0"`, `"+1"`, `"18446744073709551616"`, `1`, `null`, `["dead"]`, `["quarantine", 5, "started"]`,
		`["held", 30000, "host 7"]`, `["held", 0, "", 3]`, `["held", -5, ""]`, `["held", 9223372036855, ""]`,
		`["conflict", "distlock:{988}:clock"]`, `["conflict", "` + replytest.Long + `"]`, `["held", 1, "` + replytest.Long + `"]`,
	} {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, text string, unconfirmed bool) {
		r := redisconn.Reply{Value: replytest.Parse(t, text)}
		if unconfirmed {
			r.Err = errors.New("too few replicas")
		}
		digits, _ := r.Value.(string)
		list, _ := r.Value.([]any)
		number, ahead, err := (&backend{guard: new(redisnode.Guard)}).parseAcquire(r)
		replytest.WantShort(t, err)
		held, isHeld := errors.AsType[*driver.HeldError](err)
		switch {
		case err == nil && (unconfirmed || number == 0 || !isDecimal(digits, number)),
			err != nil && number != 0,
			errors.Is(err, driver.ErrNotHeld) && list[0] != "dead",
			isHeld && (list[0] != "held" || list[2] != held.Metadata),
			isHeld && (held.Remaining < 0 || held.Remaining.Milliseconds() < min(list[1].(int64), math.MaxInt32)):
			t.Errorf("%.200s (error %v) was read as %d, %.200v, %+v", text, r.Err, number, err, held)
		}
		var p pace
		if p.observe(ahead); p.pause(ttl) <= 0 || p.pause(ttl) > heartbeat(ttl) {
			t.Errorf("%.200s leads to a pause of %v", text, p.pause(ttl))
		}
	})
}

func FuzzMessage(f *testing.F) {
	for _, seed := range []string{"o.1 178123456789012 orders/42", "o.1 0 Grüße 1", "o.1 17", "o.1  x", "o.1 -1 x", "o.1 99999999999999999999 x"} {
		f.Add(seed, uint64(7))
	}
	f.Fuzz(func(t *testing.T, text string, number uint64) {
		want := message{"AbCdEfGhIjKlMnOpQrStUv.7", number, text}
		if got := parseMessage(fmt.Sprintf("%s %d %s", want.poll, want.number, want.name)); got != want {
			t.Errorf("%+v was read as %+v", want, got)
		}
		m := parseMessage(text)
		if m.number == 0 || m.name == "" { // no grant: no lock has an empty name
			return
		}
		if digits := strings.TrimSuffix(strings.TrimPrefix(text, m.poll+" "), " "+m.name); !isDecimal(digits, m.number) {
			t.Errorf("%q was read as %+v", text, m)
		}
	})
}

// fuzzStored fuzzes what another program may store on a real server. Each run has the name "n" to
// itself, and cleans up after it.
func fuzzStored(f *testing.F, o *Options, seeds []string, run func(t *testing.T, n *node, stored string)) {
	for _, seed := range seeds {
		f.Add(seed)
	}
	shared := open(f, testbed.Redis(f).Addr(), o)
	f.Fuzz(func(t *testing.T, stored string) {
		n := &node{backend: shared.backend, raw: shared.raw, t: t}
		l := n.layout
		defer n.raw.Del(t.Context(), l.Lock("n"), l.Done("n"), l.Clock("n"), l.Queue("n"), l.Places("n"), l.History(redisnode.Bucket("n")))
		run(t, n, stored)
	})
}

// No value of others gives us the lock, and the scripts agree with Inspect on what is a lock.
func FuzzStoredLock(f *testing.F) {
	fuzzStored(f, nil, []string{
		"dl1 AbCdEfGhIjKlMnOpQrStUv 178123456789012 1781234567890 30000 host 7", "dl1 0123456789_-abcdefghij 1 0 10 ",
		"", "dl1 o ", "dl1 o 1 2 -3 ", "dl1 o\to 1 2 3 ", "dl1 o 1 2 0 \x00\n", "dl1 o 1 2 9223372036855 ", "dl1 o 1 2 3 " + replytest.Long,
	}, func(t *testing.T, n *node, stored string) {
		ctx, l := t.Context(), n.lock(request("n"))
		n.set(l.key(), stored)
		n.set(n.layout.Done("n"), stored)
		_, refusal := l.Acquire(ctx)
		if replytest.WantShort(t, refusal); refusal == nil {
			t.Fatalf("two holders at once: the key has %q", stored)
		}
		for _, err := range []error{l.Renew(ctx), l.Mark(ctx, ttl), l.Release(ctx)} {
			if !errors.Is(err, driver.ErrNotHeld) {
				t.Errorf("%v, want ErrNotHeld", err)
			}
		}
		if n.raw.Get(ctx, l.key()).Val() != stored || n.pttl(l.key()) != -1 {
			t.Error("the key was changed")
		}

		info, err := n.Inspect(ctx, "n")
		if marked, markErr := l.Marked(ctx); marked != (err == nil) || marked != (markErr == nil) {
			t.Errorf("Marked: %v, %v; but Inspect of the same value: %v", marked, markErr, err)
		}
		if err != nil {
			wantPermanent(t, err)
			return
		}
		if held, ok := errors.AsType[*driver.HeldError](refusal); !ok || held.Metadata != info.Metadata {
			t.Fatalf("Inspect: %+v; but Acquire: %v", info, refusal)
		}
		if err := n.Remove(ctx, "n", info.Number); err != nil || n.exists(l.key()) {
			t.Errorf("Remove: %v", err)
		}
	})
}

func FuzzStoredClock(f *testing.F) {
	fuzzStored(f, nil, []string{
		"178123456789012", "9007199254740991", "9007199254740992", "0", "", "-5", "nan", "0x10", "1e3", "1.5", " 7",
	}, func(t *testing.T, n *node, stored string) {
		key := n.layout.Clock("n")
		n.set(key, stored)
		number, err := n.lock(request("n")).Acquire(t.Context())
		now := n.raw.Get(t.Context(), key).Val()
		if last, notNumber := strconv.ParseUint(stored, 10, 53); notNumber == nil {
			if err != nil || number <= last || !isDecimal(now, number) {
				t.Errorf("number %d (%v) and clock %q after %q", number, err, now, stored)
			}
		} else if err == nil || now != stored || n.exists(n.layout.Lock("n")) {
			t.Errorf("foreign data %q became %q (%v)", stored, now, err)
		}
	})
}

// A place in the queue can neither make a release fail, nor block the lock unless it is well-formed.
// The fuzzed text follows the time of the last poll, which is in the future.
func FuzzStoredPlace(f *testing.F) {
	place := regexp.MustCompile(`(?s)^\d+ \d+ [^ \t\n\v\f\r]+ [1-9]\d* `)
	fuzzStored(f, nil, []string{
		"3000 1 client 30000 host 7", "3000 1 client 30000 ", "3000 ", "3000 1 client", "3000 1 client 0 ", "3000 1 client 030000 ",
		"3000 1 client 99999999999999999999 ", "99999999999999999999 1 client 30000 ", "",
	}, func(t *testing.T, n *node, stored string) {
		ctx, holder := t.Context(), n.acquire(request("n"))
		listener := n.raw.Subscribe(ctx, n.layout.Inbox("n", "client"))
		defer listener.Close()
		_, err := listener.Receive(ctx)
		if err := errors.Join(err,
			n.raw.ZAdd(ctx, n.layout.Queue("n"), redis.Z{Member: "other"}).Err(),
			n.raw.HSet(ctx, n.layout.Places("n"), "other", fmt.Sprint(time.Now().Add(time.Minute).UnixMicro(), " ", stored)).Err(),
		); err != nil {
			t.Fatal(err)
		}
		n.release(holder)
		_, err = n.lock(request("n")).Acquire(ctx)
		held, blocked := errors.AsType[*driver.HeldError](err)
		switch {
		case err != nil && (!blocked || !place.MatchString(stored)):
			t.Errorf("Acquire behind the place %q: %v", stored, err)
		case blocked && n.exists(holder.key()):
			if v := n.value("n"); v.Owner != "other" || v.Number <= holder.Number {
				t.Errorf("the place %q got the lock %+v", stored, v)
			}
		case blocked && held.Remaining > time.Minute+3*time.Second:
			t.Errorf("the place %q lasts for %v", stored, held.Remaining)
		}
	})
}

// A quarantine is over only if its record has a time that is long ago.
func FuzzStoredQuarantine(f *testing.F) {
	fuzzStored(f, &Options{Quarantine: time.Hour}, []string{
		"0", "1781234567890", "99999999999999", "", "-1", "-inf", "nan", "0x10", "1e3",
	}, func(t *testing.T, n *node, stored string) {
		history, err := redisnode.ReplicationID(t.Context(), n.raw, n.layout)
		if err != nil {
			t.Fatal(err)
		}
		n.set(n.guard.Record("n"), history+" 0 "+stored+" 0 started -")
		_, _, err = n.parseAcquire(n.conn.Run(t.Context(), n.lock(request("n")).acquireCall("").Call)[0])
		since, notTime := strconv.ParseUint(stored, 10, 63)
		_, refused := errors.AsType[*quarantine.Error](err)
		age := time.Now().UnixMilli() - int64(since)
		switch {
		case err == nil && (notTime != nil || age < time.Hour.Milliseconds()),
			err != nil && (!refused || notTime == nil && age > 2*time.Hour.Milliseconds()):
			t.Errorf("Acquire with the time %q in the record: %v", stored, err)
		}
	})
}
