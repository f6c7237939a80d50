package conformance

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"example.com/distlock"
)

func listing() []Case {
	return []Case{
		{
			Name:  "list/locks",
			Rule:  "Locks lists each held lock once, with what Inspect returns for it. It lists neither released locks nor marks.",
			needs: all(lists),
			run: func(e *env) {
				a, b := e.locker(), e.locker()
				e.take(a, e.name("quiet"), distlock.WithMetadata("web-7, größer\n8"))
				e.take(a, e.name("wanted"))
				e.wait(e.ctx, b, e.name("wanted"))
				e.unlock(e.take(a, e.name("released")))
				e.once(a, e.name("done"), markKeep)
				e.wantLocks(b, e.name(""), e.name("quiet"), e.name("wanted"))
				for _, got := range collect(e, b.Locks, e.name("")) {
					want := e.inspect(b, got.Name)
					if got.Requested.Sub(want.Requested).Abs() < time.Second { // several servers may have several times
						got.Requested = want.Requested
					}
					if e.alignExpiry(&got.Info, want); got.Info != want {
						e.Errorf("Locks has %+v, but Inspect returns %+v", got, want)
					}
				}
			},
		},
		{
			Name:  "list/prefix",
			Rule:  "Locks and Marks list the names that begin with the prefix. No character has a special meaning.",
			needs: all(lists),
			run: func(e *env) {
				l := e.locker()
				var names []string
				for _, s := range []string{"a", "a*", "a?", "a/b", "a%2F", "a b/1", "a[1]", "a1", `a\`, `a\*`, "a{1}:lock:b", "a\x00b", "ä锁", "A"} {
					names = append(names, e.name(s))
					e.once(l, e.name(s), markKeep)
					e.take(l, e.name(s))
				}
				for _, s := range []string{"", "a", "a*", "a?", "a/", "a%", "a ", "a[1]", `a\`, "a{", "a\x00", "ä", "b"} {
					prefix := e.name(s)
					want := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.HasPrefix(name, prefix) })
					e.wantLocks(l, prefix, want...)
					e.wantMarks(l, prefix, want...)
				}
			},
		},
		{
			Name:  "list/marks",
			Rule:  "Marks lists each job that is done once, with the metadata of its caller and the time when the mark expires.",
			needs: all(lists),
			run: func(e *env) {
				a, b, name := e.locker(), e.locker(), e.name("job")
				const metadata = "web-7, größer\n8"
				e.retry("Once", func() error {
					_, err := distlock.Once(e.ctx, a, name, time.Hour, func(context.Context, *distlock.Lock) error { return nil }, distlock.WithMetadata(metadata))
					return err
				})
				e.take(a, e.name("running"))
				e.wantMarks(b, e.name(""), name)
				for _, m := range collect(e, b.Marks, name) {
					if m.Metadata != metadata || !m.Expires.IsZero() && (time.Until(m.Expires)-time.Hour).Abs() > 5*time.Minute {
						e.Errorf("Marks has %+v, want the metadata %q and an hour left", m, metadata)
					}
				}
			},
		},
		{
			Name:  "list/forget",
			Rule:  "After Forget, Once runs the job again. Forget reports whether there was a mark, and leaves other marks alone.",
			needs: all(lists),
			run: func(e *env) {
				a, b, name, other := e.locker(), e.locker(), e.name("job"), e.name("job1")
				e.once(a, name, markKeep)
				e.once(a, other, markKeep)
				for _, want := range []bool{true, false} {
					failed := false // a call that has failed may have removed the mark
					e.retry("Forget", func() error {
						found, err := b.Forget(e.ctx, name)
						if failed = failed || err != nil; !failed && found != want {
							e.Errorf("Forget has found a mark: %v, want %v", found, want)
						}
						return err
					})
				}
				e.wantMarks(b, name, other)
				if !e.once(a, name, markKeep) {
					e.Error("the job was not run again after Forget")
				}
			},
		},
	}
}

// collect reads a whole list. It starts again after network errors.
func collect[T distlock.Entry | distlock.Mark](e *env, list func(context.Context, string) iter.Seq2[T, error], prefix string) (items []T) {
	e.Helper()
	e.retry("list", func() error {
		items = nil
		for item, err := range list(e.ctx, prefix) {
			if err != nil {
				return err
			}
			items = append(items, item)
		}
		return nil
	})
	return items
}

func (e *env) wantLocks(l *distlock.Client, prefix string, want ...string) {
	e.Helper()
	var got []string
	for _, entry := range collect(e, l.Locks, prefix) {
		got = append(got, entry.Name)
	}
	e.wantNames("Locks", prefix, got, want)
}

func (e *env) wantMarks(l *distlock.Client, prefix string, want ...string) {
	e.Helper()
	var got []string
	for _, m := range collect(e, l.Marks, prefix) {
		got = append(got, m.Name)
	}
	e.wantNames("Marks", prefix, got, want)
}

func (e *env) wantNames(list, prefix string, got, want []string) {
	e.Helper()
	slices.Sort(got)
	if want = slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		e.Errorf("%s(%q) lists %q, want %q", list, prefix, got, want)
	}
}
