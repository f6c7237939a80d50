package serverurl

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode"
)

// This file refuses the slips that would silently choose other locks than the user has meant. Programs may be running
// with such a URL, and the corrected one would not exclude them. So each error also says how to keep their locks.
//
// The checks read the text as it is written, so an escaped character is never a slip. No error repeats a value, which
// may have a password after such a slip.

// slip returns the error for a slip. keep is the change that makes the URL valid, and leaves its meaning as it is.
func slip(cause, keep string) error {
	return fmt.Errorf("%s; a correction may lead to other locks, and to two holders in a rolling deploy, so to keep the present ones, %s", cause, keep)
}

// checkPlace checks all values that a URL has for one of the parameters that choose the locks. The last one counts.
func checkPlace(name string, values []string) error {
	switch {
	case len(values) == 0:
		return nil
	case values[len(values)-1] == "":
		return slip(name+" is empty, as if a variable were not set", "remove every "+name+" parameter")
	case len(slices.Compact(slices.Clone(values))) > 1:
		return slip("has two values for "+name, "remove all but the last")
	}
	return nil
}

var (
	errTwoDatabases = slip("has two databases, in the path and in a parameter", "remove the one in the path")
	errFragment     = slip("has text after a #, which would be ignored (in a value, write + and # as %2B and %23)", "remove the # and all that follows")
)

// checkDatabase checks the database of a Redis URL.
func (u *URL) checkDatabase() error {
	if !u.Scheme.isRedis() {
		return nil
	}
	path := u.Path
	if u.Scheme.Name == "redis+sentinel" {
		_, path, _ = strings.Cut(path, "/")
	}
	// The backend refuses what is no number.
	inPath, noPath := strconv.Atoi(strings.Trim(path, "/"))
	inParam, noParam := strconv.Atoi(u.Param("db"))
	switch {
	case noPath == nil && noParam == nil && inPath != inParam:
		return errTwoDatabases
	case inPath < 0 || inParam < 0:
		return slip("the database is negative", "write 0 for it")
	}
	return nil
}

// checkPostgres checks the database and the schema in the parameters that pgbackend gets.
func (u *URL) checkPostgres(query string) (odd error) {
	values := map[string][]string{}
	for pair := range strings.SplitSeq(query, "&") {
		name, written, _ := strings.Cut(pair, "=")
		if name = trim(name); name == "database" {
			name = "dbname"
		}
		value, err := url.PathUnescape(trim(written))
		if err != nil || name == "schema" && (value == "" || value[0] == '"') { // the backend refuses these
			continue
		}
		if values[name] = append(values[name], value); name == "dbname" || name == "schema" {
			odd = cmp.Or(odd, checkName(name, trim(written)))
		}
	}
	switch last := len(values["dbname"]) - 1; {
	case last < 0:
	case values["dbname"][last] == "": // it overrides the path and PGDATABASE, and the server then takes the user's name
		return slip("dbname is empty, as if a variable were not set", "give the name of the user as the only database")
	case u.Path != "" && u.Path != values["dbname"][last]:
		return errTwoDatabases
	}
	return cmp.Or(checkPlace("dbname", values["dbname"]), checkPlace("schema", values["schema"]), odd)
}

// checkFragment checks what follows a #. That passes for a comment, unless it may have or continue a parameter or a name.
func (u *URL) checkFragment(fragment string) error {
	if fragment != "" && (len(u.params) > 0 || strings.Contains(fragment, "=") || strings.Trim(u.Path, digits) != "") {
		return errFragment
	}
	return nil
}

// oddities are the slips within a name. Escaping their characters makes them a part of it.
var oddities = []struct{ characters, pattern, cause string }{
	{"\"'`“”‘’", ``, "quotes"},
	{"=", `[,;?&\s]\s*[\w-]+\s*=`, "what looks like a parameter, but only ? begins the parameters, and only & separates them"},
	{"${<", placeholder, "a variable or placeholder that was not replaced"},
	{",;", `[,;]$`, "a stray separator"},
}

// An oddName is the error for a slip within a prefix or a path.
type oddName struct {
	cause      string
	characters []rune // to be escaped
}

// checkName returns an *oddName if written has a slip. part says where in the URL it is.
func checkName(part, written string) error {
	var e oddName
	add := func(cause string, odd func(rune) bool) {
		for _, r := range written {
			if odd(r) && !slices.Contains(e.characters, r) {
				e.cause, e.characters = cmp.Or(e.cause, "the "+part+" includes "+cause), append(e.characters, r)
			}
		}
	}
	for _, o := range oddities {
		if strings.ContainsAny(written, o.characters) && matches(o.pattern, written) {
			add(o.cause, func(r rune) bool { return strings.ContainsRune(o.characters, r) })
		}
	}
	if add("an invisible character", isInvisible); e.cause == "" {
		return nil
	}
	return &e
}

// isInvisible reports whether r shows as nothing, or passes for an ordinary space.
func isInvisible(r rune) bool {
	const blankBraille = '\u2800'
	return r != ' ' && unicode.IsSpace(r) || r == blankBraille ||
		unicode.In(r, unicode.Cc, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point)
}

// checkValue is checkName for a parameter. Besides the prefix, only client_name takes any text, and so can swallow it.
func checkValue(name, written string) error {
	written = strings.ReplaceAll(trim(written), "+", " ")
	if name == "prefix" || name == "client_name" && matches(`[,\s](prefix|db)\s*=`, written) {
		return checkName(name, written)
	}
	return nil
}

// checkPath is checkName for a path. Other schemes take no name there, and their backends say so.
func (s *Scheme) checkPath(written string) error {
	if s.Opaque || s.Name == "zookeeper" || s.Name == "redis+sentinel" {
		return checkName("path", strings.Trim(trim(written), "/"))
	}
	return nil
}

func (e *oddName) Error() string { return e.advise("", percentEncoded).Error() }

// advise returns the slip for a syntax in which escape gives the escaped form of a character.
func (e *oddName) advise(first string, escape func(rune) string) error {
	var steps []string
	for _, r := range e.characters {
		steps = append(steps, visible(string(r))+" as "+visible(escape(r)))
	}
	return slip(e.cause, first+"write its "+strings.Join(steps, " and "))
}

func percentEncoded(r rune) string { return url.QueryEscape(string(r)) }

// visible replaces invisible characters with their names, such as <U+200B>.
func visible(text string) string {
	var b strings.Builder
	for _, r := range text {
		if isInvisible(r) {
			fmt.Fprintf(&b, "<%U>", r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// warnOfPlaceholder only warns, since a real password may look like one, and a wrong one chooses no other locks.
func (u *URL) warnOfPlaceholder() {
	for _, password := range []string{u.password, u.Param("sentinel_password")} {
		if strings.ContainsAny(password, "${<") && matches(`^(?-i:\$[A-Z_]+|\$\{.*\}|\$\(\w+\)|\{\{.*\}\}|<[A-Za-z_ -]+>)$`, password) {
			u.Warn(errors.New("a password looks like a variable or placeholder that was not replaced"))
		}
	}
}
