package pgbackend

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"example.com/distlock/driver"
)

// The driver ignores the search_path, since two roles could otherwise find different tables. Those who separate staging
// and production by it would share their locks without noticing, so they must name a schema.
var errSearchPath = errors.New("the search_path begins with another schema than public, but locks do not follow it, so programs that differ only in their " +
	"search_path would share locks and skip each other's jobs; add schema=public to the URL, or set Options.Schema, to keep the present locks; " +
	"to use another schema, switch all clients at once")

// sharedPathSQL tells whether the path is that of the server or the database, which separates no programs.
const sharedPathSQL = "SELECT source NOT IN ('user', 'database user', 'client', 'session') FROM pg_settings WHERE name = 'search_path'"

// checkSearchPath judges the path that the server has reported. It may come from the role, or from a hook.
func (db *database) checkSearchPath(ctx context.Context, path string) error {
	if db.namesSchema || !suggestsSchema(path) {
		return nil
	}
	shared, err := queryRow[yes](ctx, db, sharedPathSQL)
	if shared.Yes || err != nil && !lacksRights(err) {
		return err
	}
	return &driver.PermanentError{Err: errSearchPath}
}

// suggestsSchema reports whether path prefers another schema to public. The default is "$user", public.
func suggestsSchema(path string) (suggests bool) {
	for name := range strings.SplitSeq(path, ",") {
		if name = strings.TrimSpace(name); !strings.HasPrefix(name, `"`) {
			name = strings.ToLower(name)
		}
		switch name = strings.Trim(name, `"'\`); name {
		case "", "pg_catalog", "pg_temp":
		case "$user":
			suggests = true // unless public follows
		default:
			return name != "public"
		}
	}
	return suggests
}

// searchPath returns the path among the parameters of a connection. As on the server, search_path overrides options.
func searchPath(params map[string]string) (path string) {
	for name, value := range params {
		if strings.EqualFold(name, "search_path") {
			return value
		}
	}
	option := regexp.MustCompile(`(?i)(?:-c\s*|--)search[_-]path=((?:\\.|\S)*)`)
	for _, match := range option.FindAllStringSubmatch(params["options"], -1) { // pgx also puts PGOPTIONS there
		path = strings.ReplaceAll(match[1], `\`, "")
	}
	return path
}
