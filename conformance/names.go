package conformance

import (
	"errors"
	"strings"
	"unicode/utf8"

	"example.com/distlock"
)

func names() []Case {
	return []Case{
		{
			Name: "names/any-utf8",
			Rule: "Any valid UTF-8 string of 1 to 512 bytes can be the name of a lock, and Name returns it unchanged.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				for _, name := range oddNames() {
					lk := e.take(a, name)
					if lk.Name() != name {
						e.Errorf("Name() = %q, want %q", lk.Name(), name)
					}
					e.refused(b, name)
					e.unlock(lk)
					e.unlock(e.take(b, name))
				}
			},
		},
		{
			Name: "names/one-to-one",
			Rule: "Different names are different locks, even if they are similar or look like escaped forms of each other.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				var lks []*distlock.Lock
				for i, name := range oddNames() {
					l := a
					if i%2 == 1 {
						l = b
					}
					lks = append(lks, e.take(l, name))
				}
				for _, lk := range lks {
					e.held(lk)
					e.unlock(lk)
				}
			},
		},
		{
			Name: "names/prefix",
			Rule: "Locks whose names have a common prefix do not affect each other.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				family := []string{"job", "job1", "job/1", "jo", "job/"}
				held := map[string]*distlock.Lock{}
				for _, name := range family {
					held[name] = e.take(a, name)
				}
				waiters := map[string]*pending{}
				for _, name := range family {
					waiters[name] = e.wait(e.ctx, b, name)
				}
				for i, name := range family {
					e.unlock(held[name])
					waiters[name].got()
					for _, other := range family[i+1:] {
						e.held(held[other])
						waiters[other].mustWait(other + " is held")
					}
				}
			},
		},
		{
			Name: "names/longest",
			Rule: "A name may have 512 bytes. Two names of that length that differ only in the last byte are different locks.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				stem := strings.Repeat("n", 511)
				x := e.take(a, stem+"x")
				y := e.take(b, stem+"y")
				e.refused(b, stem+"x")
				e.refused(a, stem+"y")
				e.unlock(x)
				e.refused(a, stem+"y")
				e.unlock(y)
				escaped := strings.Repeat("é", 256) // a backend may have to escape each byte
				e.take(a, escaped)
				e.refused(b, escaped)
			},
		},
		{
			Name: "names/invalid",
			Rule: "Lock and TryLock return ErrInvalid if the name is empty, longer than 512 bytes, or not valid UTF-8.",
			run: func(e *env) {
				l := e.locker()
				for _, name := range invalidNames() {
					e.invalidName(l, name)
				}
			},
		},
		{
			Name:  "names/invalid-before-any-request",
			Rule:  "Names are checked before any request: Lock and TryLock return ErrInvalid even if the backend cannot be reached.",
			needs: all(partitions),
			run: func(e *env) {
				l := e.locker()
				e.unlock(e.lock(l, e.name("warm-up")))
				e.partition(l)
				for _, name := range invalidNames() {
					e.invalidName(l, name)
				}
			},
		},
		{
			Name: "names/namespaces",
			Rule: "With Namespaced, two locks are the same only if both the namespace and the name are the same.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				pairs := [][2]string{
					{"a__b", "c"},
					{"a", "b__c"},
					{"a:b", "c"},
					{"a", "b:c"},
					{"a/b", "c"},
					{"a", "b/c"},
					{"a%2Fb", "c"},
					{"a.b", "c"},
					{"a", "b.c"},
					{"A", "b.c"},
					{"a", "c"},
				}
				e.take(a, "c")
				for _, p := range pairs {
					e.take(distlock.Namespaced(a, p[0]), p[1])
				}
				for _, p := range pairs {
					e.refused(distlock.Namespaced(b, p[0]), p[1])
				}
				e.take(distlock.Namespaced(distlock.Namespaced(b, "A"), "b"), "c")
			},
		},
		{
			Name: "names/bad-namespace",
			Rule: "Lock and TryLock return ErrInvalid if the namespace is invalid, or if the name is invalid on its own.",
			run: func(e *env) {
				l := e.locker()
				for _, bad := range invalidNames() {
					e.invalidName(distlock.Namespaced(l, bad), "n")
				}
				e.invalidName(distlock.Namespaced(l, "ns"), "")
				e.invalidName(distlock.Namespaced(l, "ns"), "\xff")
			},
		},
		{
			Name: "names/in-errors",
			Rule: "Errors contain the lock's name exactly as the caller passed it.",
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				defer e.freeNames(a, b)
				for _, name := range []string{"a/b", "a%2Fb", "ü ", strings.Repeat("n", 512)} {
					e.take(a, name)
					_, err := e.try(e.ctx, b, name)
					e.wantErr("TryLock of a held lock", err, distlock.ErrHeld)
					e.wantDetail(err, name)
				}
			},
		},
	}
}

// invalidName checks that Lock and TryLock return ErrInvalid for name.
func (e *env) invalidName(l distlock.Locker, name string) {
	e.Helper()
	ctx, cancel := e.withTimeout()
	defer cancel()
	if _, err := l.Lock(ctx, name); !errors.Is(err, distlock.ErrInvalid) {
		e.Errorf("Lock(%.20q, %d bytes): %v, want an error that matches ErrInvalid", name, len(name), err)
	}
	if _, err := l.TryLock(ctx, name); !errors.Is(err, distlock.ErrInvalid) {
		e.Errorf("TryLock(%.20q, %d bytes): %v, want an error that matches ErrInvalid", name, len(name), err)
	}
}

func invalidNames() []string {
	return []string{
		"",
		strings.Repeat("n", 513),
		strings.Repeat("ü", 257), // 514 bytes
		"\xff",
		"a\xc3",
		"\xed\xa0\x80", // a lone surrogate
	}
}

// freeNames releases all locks of the Clients. It is for cases whose names do not come from env.name, and so are the
// same if the case runs again.
func (e *env) freeNames(ls ...*distlock.Client) {
	e.unlockAll()
	for _, l := range ls {
		_ = l.Close() // the cases in the "close" area check the error
	}
}

// oddNames returns valid names, all different. A backend that does not escape names
// properly would refuse, change or confuse some of them.
func oddNames() []string {
	return []string{
		"a", "A", "a ", " a", " ", "a b", "a+b",
		"a/b", "a//b", "/a/b", "a/b/", "a\\b", "a_b", "a__b", "a-b", "a.b", "a:b", "a::b", "/", "//",
		"a%2Fb", "a%2fb", "a%252Fb", "%", "%%", "a%", "=2F", "~2F",
		".", "..", "...", "../a", "./a", "~", "*", "?", "[a]", "^a$",
		"{a}b", "{b}a", "{}a", "{a", "a}", "{{a}}", "{1}",
		"a:", ":a", "lock:a", "dead:a", "clock", "hints", // like parts of Redis keys
		"\x00", "a\x00", "a\x00b", "\x01", "\t", "\n", "a\r\nb", "\x7f",
		"\u00fc", "u\u0308", "\u00dc", "ß", "ss", // composed, decomposed, upper case
		"锁", "🔒", "\u202ea", "\ufeffa", "\u200ba", string(utf8.MaxRune), "\uffff",
		"http://example.com/a?b=c&d#e", `{"a":"b"}`, "'; --", `"`, "$(a)", "zookeeper", "lock-0000000000",
		"-1", "0", "00", "1e3", "true", "null",
	}
}
