package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/internal/serverurl"
)

// NewScope returns a serverurl.URL.Scope for one run of a tool.
func NewScope(tool string) string { return tool + "-" + strings.ToLower(rand.Text()[:8]) }

// WithoutScope removes a scope from the prefixes in text. A user needs permissions for the URL's
// prefix, and not for the scope of one run.
func WithoutScope(text, scope string) string {
	if scope == "" {
		return text
	}
	return strings.NewReplacer(":"+scope, "", "/"+scope, "").Replace(text)
}

// Wipe removes the data in the scope of u, with a driver of its own. For an opaque scheme, it removes only the
// marks, and none of the scopes inside. Its locks expire by themselves.
func Wipe(ctx context.Context, u *serverurl.URL) error {
	if u.Scheme.Opaque { // a method called Wipe could mean anything there
		return forgetMarks(ctx, u)
	}
	return u.Open(ctx, func(d driver.Driver) error {
		if w, ok := d.(Wiper); ok {
			if err := w.Wipe(ctx); err != nil {
				return err
			}
		}
		_ = d.Close(ctx) // the data is gone
		return nil
	})
}

func forgetMarks(ctx context.Context, u *serverurl.URL) error {
	if !u.Scoped() {
		return ErrNoScope
	}
	return withMarks(ctx, u, func(l driver.Lister, marks []driver.Mark) error {
		unused := *u
		unused.Scope = NewScope("unused")
		err := withMarks(ctx, &unused, func(driver.Lister, []driver.Mark) error {
			return errors.New("refused: the driver lists marks under a new prefix, so they may be a user's")
		})
		for _, m := range marks {
			if err == nil {
				_, err = l.Forget(ctx, m.Name)
			}
		}
		return err
	})
}

// withMarks calls f with all marks of u, if there are any.
func withMarks(ctx context.Context, u *serverurl.URL, f func(driver.Lister, []driver.Mark) error) error {
	return u.Open(ctx, func(d driver.Driver) (err error) {
		if l, ok := d.(driver.Lister); ok {
			var marks, page []driver.Mark
			err = d.Check(ctx)
			for next, more := l.Marks(""), true; more && err == nil; marks = append(marks, page...) {
				page, more, err = next(ctx)
			}
			if err == nil && len(marks) > 0 {
				err = f(l, marks)
			}
		}
		if err == nil { // otherwise Open closes it
			_ = d.Close(ctx) // it has no locks
		}
		return err
	})
}
