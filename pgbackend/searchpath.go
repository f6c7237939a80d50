package pgbackend

import (
	"errors"
	"regexp"
	"strings"
)

// The driver ignores the search_path, since two roles could otherwise find different tables. That surprises those who
// separate staging and production by it, so they get a warning.
var errSearchPath = errors.New("distlock ignores the search_path and uses the schema public, so programs that differ only in their " +
	"search_path share locks and skip each other's jobs; set schema in the URL, or Options.Schema: public keeps the present locks; " +
	"to use another schema, switch all clients at once")

// suggestsSchema reports whether the parameters of a connection put another schema before public.
func suggestsSchema(params map[string]string) bool {
	for name := range strings.SplitSeq(searchPath(params), ",") {
		if name = strings.TrimSpace(name); !strings.HasPrefix(name, `"`) {
			name = strings.ToLower(name)
		}
		switch name = strings.Trim(name, `"'`); name {
		case "", "$user", "pg_catalog", "pg_temp": // the default path begins with $user
		default:
			return name != "public"
		}
	}
	return false
}

// searchPath also knows the names that JDBC and .NET have for the parameter. As on the server, it overrides options.
func searchPath(params map[string]string) (path string) {
	for name, value := range params {
		switch strings.ToLower(strings.NewReplacer("_", "", " ", "").Replace(name)) {
		case "searchpath", "currentschema":
			return value
		}
	}
	option := regexp.MustCompile(`(?i)(?:-c\s*|--)search[_-]path=((?:\\.|\S)*)`)
	for _, match := range option.FindAllStringSubmatch(params["options"], -1) { // pgx also puts PGOPTIONS there
		path = strings.ReplaceAll(match[1], `\`, "")
	}
	return path
}
