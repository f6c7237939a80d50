package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"iter"
	"runtime/debug"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
	"unique"

	"example.com/distlock"
	"example.com/distlock/internal/jobrecord"
	"example.com/distlock/internal/serverurl"
)

const listHelp = `usage: distlock list [flags] [start of name]

distlock list shows the locks that are held, or those whose names begin as given. With -marks,
it shows the jobs that are done: distlock run -once skips them until their marks expire.

  distlock list invoices/           then distlock unlock frees a stuck lock
  distlock list -marks invoices/    then distlock forget lets a job run again

There are no wildcards. Names with unusual characters are shown in quotes, with escapes, and the
other commands accept them in that form. After --, a name is taken as it is.
On Redis and Redlock, a list walks through all keys of the server, and needs the ACL rule +scan.

-json prints an array. Its objects have the same fields as in distlock inspect, except for the
field "others". With -marks, the fields are name, done_by and expires. The table leaves out
what looks like a password in a name, but -json has the exact names.
`

func runList(ctx context.Context, env env, args []string) error {
	a := newOperatorArgs("list", listHelp, "")
	marks := a.flags.Bool("marks", false, "list the jobs that are done, instead of the locks")
	if err := a.parse(env, args); err != nil {
		return err
	}
	client, err := a.connect(ctx, ping) // the list itself may take longer
	if err != nil {
		return err
	}
	defer closeSoon(client)

	now, under, where := time.Now(), "", fmt.Sprintf(" on %v, under the prefix %q", a.url, serverurl.CutPassword(a.url.Param("prefix")))
	if a.name != "" {
		under = fmt.Sprintf(" whose name begins with %q", serverurl.RedactName(a.name))
	}
	if a.url.Param("prefix") == "" {
		where = fmt.Sprintf(" on %v\nIf your services set a prefix for their keys, add it to the URL, as in ?prefix=billing.", a.url)
	}
	if *marks {
		return listing[distlock.Mark, markJSON]{
			name:   func(m distlock.Mark) string { return m.Name },
			shrink: func(m *distlock.Mark) { m.Metadata = unique.Make(m.Metadata).Value() },
			json:   markToJSON,
			titles: []string{"NAME", "EXPIRES", "DONE BY"},
			row: func(m distlock.Mark) []string {
				if strings.HasSuffix(m.Name, jobrecord.Suffix) {
					m.Metadata = "(the record of a periodic job; see distlock inspect)"
				}
				return []string{nameCell(m.Name), relative(m.Expires, now), cell(m.Metadata)}
			},
			command: "list -marks",
			none:    "no job" + under + " is marked as done" + where,
		}.print(env, a, client.Marks(ctx, a.name))
	}
	return listing[distlock.Entry, lockJSON]{
		name:   func(e distlock.Entry) string { return e.Name },
		shrink: func(e *distlock.Entry) { e.Metadata = unique.Make(e.Metadata).Value() },
		json:   func(e distlock.Entry) lockJSON { return lockToJSON(e.Name, e.Info) },
		titles: []string{"NAME", "SINCE", "WAITERS", "TOKEN", "EXPIRES", "HOLDER"},
		row: func(e distlock.Entry) []string {
			holder := cell(e.Metadata)
			if e.Sharers > 0 {
				holder += "  (shared: " + sharersOf(e.Info) + ")"
			}
			return []string{nameCell(e.Name), relative(e.Requested, now), a.waiters(e.Info), e.Token.String(), relative(e.Expires, now), holder}
		},
		command: "list",
		none:    "no lock" + under + " is held" + where + "\n-marks lists the jobs that are done.",
	}.print(env, a, client.Locks(ctx, a.name))
}

// ping asks the server about a lock that nobody needs to have.
func ping(ctx context.Context, client *distlock.Client) error {
	_, err := client.Inspect(ctx, "distlock list")
	return withoutOp(err)
}

type markJSON struct {
	Name    string    `json:"name"`
	DoneBy  string    `json:"done_by"`
	Expires time.Time `json:"expires,omitzero"`
}

func markToJSON(m distlock.Mark) markJSON { return markJSON{m.Name, m.Metadata, jsonTime(m.Expires)} }

// A listing says how to print locks or marks.
type listing[T distlock.Entry | distlock.Mark, J lockJSON | markJSON] struct {
	name    func(T) string
	shrink  func(*T) // makes the items share what they have in common
	json    func(T) J
	titles  []string
	row     func(T) []string
	command string // that prints this list
	none    string // for stderr, if the list is empty
}

// print prints all items by name, or none if there is an error.
func (l listing[T, J]) print(env env, a *operatorArgs, all iter.Seq2[T, error]) error {
	defer debug.SetGCPercent(debug.SetGCPercent(30)) // otherwise garbage would double the memory of a long list
	var items []T
	for item, err := range all {
		if err != nil {
			return operatorError(err)
		}
		l.shrink(&item)
		items = append(items, item)
	}
	slices.SortFunc(items, func(a, b T) int { return strings.Compare(l.name(a), l.name(b)) })

	if len(items) == 0 && !a.warnOfWildcard(l.command) && !a.json {
		fmt.Fprintln(env.stderr, l.none)
	}
	w := bufio.NewWriter(env.stdout)
	switch {
	case a.json:
		if err := l.writeJSON(w, items); err != nil {
			return err
		}
	case len(items) > 0:
		l.writeTable(w, items)
		if slices.ContainsFunc(items, func(item T) bool { return serverurl.RedactName(l.name(item)) != l.name(item) }) {
			defer a.warn(errNamesRedacted) // after the table
		}
	}
	return w.Flush()
}

// writeJSON writes an array with one item on each line.
func (l listing[T, J]) writeJSON(w io.Writer, items []T) error {
	fmt.Fprint(w, "[")
	for i, item := range items {
		line, err := encodeJSON(l.json(item))
		if err != nil {
			return err
		}
		if i > 0 {
			fmt.Fprint(w, ",")
		}
		fmt.Fprintf(w, "\n%s", line)
	}
	fmt.Fprint(w, "\n]\n")
	return nil
}

// writeTable does not use package tabwriter, which would keep all text in memory, and make every
// line as wide as the longest name.
func (l listing[T, J]) writeTable(w io.Writer, items []T) {
	const widest = 48
	rows := func(yield func([]string) bool) {
		more := yield(l.titles)
		for i := 0; more && i < len(items); i++ {
			more = yield(l.row(items[i]))
		}
	}
	widths := make([]int, len(l.titles)-1)
	for row := range rows {
		for i := range widths {
			widths[i] = max(widths[i], min(utf8.RuneCountInString(row[i]), widest))
		}
	}
	for row := range rows {
		for i, width := range widths {
			fmt.Fprintf(w, "%-*s  ", width, row[i])
		}
		fmt.Fprintln(w, row[len(widths)])
	}
}
