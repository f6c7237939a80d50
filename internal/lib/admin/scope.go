package admin

import (
	"context"
	"crypto/rand"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/serverurl"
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

// Wipe removes the data in the scope of u, with a driver of its own.
func Wipe(ctx context.Context, u *serverurl.URL) error {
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
