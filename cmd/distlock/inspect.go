package main

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/driver"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/jobrecord"
	"example.com/distlock/internal/serverurl"
)

const inspectHelp = `usage: distlock inspect [flags] name

distlock inspect shows who holds a lock, since when, with which token, and how many clients wait.
It also shows when the lock expires, except on ZooKeeper, and on etcd only for a detached lock.
For a shared lock, it shows the limit and all holders. If the name is a job that is marked as done,
it shows who did it and when the mark expires. For a periodic job of Repeat, it shows the last
success, the present attempt and the last failure. It warns if no client has ever used the URL's
prefix. On PostgreSQL, it warns only if the tables are missing.

-json prints name, held, holder, since, expires, token and waiters. A shared lock also has sharers
(the number of holders), limit if it has one, and others (holder, since, expires and token of each).
A job that is done has mark, with the fields of list -marks. An unused prefix adds unused_prefix.
A periodic job has job, with last_success, attempt, last_failure and next_period.
Tokens are strings, and times are in the format of RFC 3339. Unknown values are left out,
except that waiters is 0 on Redlock, which cannot count them.
`

func runInspect(ctx context.Context, env env, args []string) error {
	a := newOperatorArgs("inspect", inspectHelp, "")
	if err := a.parseWithName(env, args); err != nil {
		return err
	}
	client, holders, err := a.inspect(ctx)
	if err != nil {
		return err
	}
	defer closeSoon(client)
	found := a.find(ctx, holders[0])
	job := a.findJob(ctx, holders[0])
	if a.json {
		out := struct {
			lockJSON
			Others []holderJSON `json:"others,omitzero"`
			Mark   markJSON     `json:"mark,omitzero"`
			Job    jobJSON      `json:"job,omitzero"`
			Unused bool         `json:"unused_prefix,omitzero"`
		}{lockJSON: lockToJSON(serverurl.RedactName(a.name), holders[0]), Job: job, Unused: !found.Used}
		if found.Mark != nil {
			out.Mark = markToJSON(distlock.Mark(*found.Mark))
			out.Mark.Name = out.Name
		}
		for _, h := range holders[1:] {
			out.Others = append(out.Others, holderToJSON(h))
		}
		return writeJSON(env.stdout, out)
	}
	err = a.describe(env.stdout, holders[0])
	for _, h := range holders[1:] {
		if err == nil {
			_, err = fmt.Fprintf(env.stdout, "\n%s", describeHolder(h))
		}
	}
	if err == nil {
		_, err = io.WriteString(env.stdout, describeMark(found.Mark)+job.describe())
	}
	return err
}

func describeMark(m *driver.Mark) string {
	switch {
	case m == nil, strings.HasSuffix(m.Name, jobrecord.Suffix):
		return ""
	case m.Metadata == jobrecord.NotRun:
		return fmt.Sprintf("done by  nobody: the period was skipped or given up\nexpires  %s\n", relative(m.Expires, time.Now()))
	}
	return fmt.Sprintf("done by  %s\nexpires  %s; until then, the job does not run again\n", cell(m.Metadata), relative(m.Expires, time.Now()))
}

// find reads the mark of the lock that info describes, and warns if no client has used the prefix. A failure is
// only a warning too, since the lock is known.
func (a *operatorArgs) find(ctx context.Context, info distlock.Info) admin.Found {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	found, err := a.driver.(admin.Finder).Find(ctx, a.name)
	if err != nil {
		a.warn(fmt.Errorf("cannot tell whether the job is done, or the prefix in use: %w", err))
	}
	if !info.Held && found.Mark == nil {
		a.warnOfWildcard("list")
	}
	// A Redis that has lost its data gets the version key only from the next new client.
	found.Used = found.Used || err != nil || found.Mark != nil || info.Held || info.Waiters > 0
	if !found.Used && !isPostgres(a.url) { // there, connect has warned
		a.warn(fmt.Errorf("%v has no trace of a client under this prefix; check that the URL has the prefix and the path of your services, as in ?prefix=billing", a.url))
	}
	return found
}

// inspect connects, and inspects the lock. It returns one Info, or one for each holder of a shared lock.
func (a *operatorArgs) inspect(ctx context.Context) (client *distlock.Client, holders []distlock.Info, err error) {
	client, err = a.connect(ctx, func(ctx context.Context, client *distlock.Client) error {
		info, err := client.Inspect(ctx, a.name)
		if err == nil && info.Sharers > 1 {
			holders, err = client.Holders(ctx, a.name)
		}
		if len(holders) == 0 {
			holders = []distlock.Info{info}
		}
		return err
	})
	return client, holders, err
}

func (a *operatorArgs) describe(w io.Writer, info distlock.Info) (err error) {
	if !info.Held {
		_, err = fmt.Fprintf(w, "name     %s\nholder   nobody: the lock is free\nwaiters  %s\n", nameCell(a.name), a.waiters(info))
		return err
	}
	_, err = fmt.Fprintf(w, "name     %s\n%swaiters  %s\n", nameCell(a.name), describeHolder(info), a.waiters(info))
	if err == nil && info.Sharers > 0 {
		_, err = fmt.Fprintf(w, "shared   %s\n", sharersOf(info))
	}
	return err
}

func (a *operatorArgs) waiters(info distlock.Info) string {
	if a.url.Scheme.Name == "redlock" { // it has no queue to count
		return "unknown"
	}
	return strconv.Itoa(info.Waiters)
}

// overdueAfter is more than a server needs to remove a lock that has expired.
const overdueAfter = 2 * time.Second

func describeHolder(info distlock.Info) string {
	since := "unknown"
	if t := info.Requested; !t.IsZero() {
		since = moment(t)
	}
	text := fmt.Sprintf("holder   %s\nsince    %s\ntoken    %v\n", cell(info.Metadata), since, info.Token)
	switch t := info.Expires; {
	case t.IsZero():
		return text
	case time.Since(t) > overdueAfter:
		return text + fmt.Sprintf("expires  overdue since %s; on etcd, an election lengthens a hold\n", moment(t))
	default:
		return text + fmt.Sprintf("expires  %s, unless it is renewed or extended\n", moment(t))
	}
}

// sharersOf describes the holders of a shared lock.
func sharersOf(info distlock.Info) string {
	if info.Limit == 0 {
		return count(info.Sharers, "reader")
	}
	return fmt.Sprintf("%s with a limit of %d", count(info.Sharers, "holder"), info.Limit)
}

type holderJSON struct {
	Holder  string         `json:"holder,omitzero"`
	Since   time.Time      `json:"since,omitzero"`
	Expires time.Time      `json:"expires,omitzero"`
	Token   distlock.Token `json:"token,omitzero"`
}

func holderToJSON(info distlock.Info) holderJSON {
	return holderJSON{info.Metadata, jsonTime(info.Requested), jsonTime(info.Expires.Truncate(time.Millisecond)), info.Token}
}

type lockJSON struct {
	Name string `json:"name"`
	Held bool   `json:"held"`
	holderJSON
	Waiters int `json:"waiters"`
	Sharers int `json:"sharers,omitzero"`
	Limit   int `json:"limit,omitzero"`
}

func lockToJSON(name string, info distlock.Info) lockJSON {
	return lockJSON{name, info.Held, holderToJSON(info), info.Waiters, info.Sharers, info.Limit}
}
