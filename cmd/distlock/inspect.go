package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"example.com/distlock"
)

const inspectHelp = `usage: distlock inspect [flags] name

distlock inspect shows who holds a lock, since when, with which token, and how many clients wait.
For a shared lock, it shows the number of holders, their limit, and the one with the smallest token.
`

func runInspect(ctx context.Context, env env, args []string) error {
	a := newOperatorArgs("inspect", inspectHelp, "")
	if err := a.parseWithName(env, args); err != nil {
		return err
	}
	client, info, err := a.inspect(ctx)
	if err != nil {
		return err
	}
	defer closeSoon(client)
	if a.json {
		return writeJSON(env.stdout, lockToJSON(a.name, info))
	}
	return describe(env.stdout, a.name, info)
}

// inspect connects, and inspects the lock.
func (a *operatorArgs) inspect(ctx context.Context) (client *distlock.Client, info distlock.Info, err error) {
	client, err = a.connect(ctx, func(ctx context.Context, client *distlock.Client) (err error) {
		info, err = client.Inspect(ctx, a.name)
		return err
	})
	return client, info, err
}

func describe(w io.Writer, name string, info distlock.Info) (err error) {
	if !info.Held {
		_, err = fmt.Fprintf(w, "name     %s\nholder   nobody: the lock is free\nwaiters  %d\n", cell(name), info.Waiters)
		return err
	}
	since := "unknown"
	if t := info.Requested; !t.IsZero() {
		since = t.Local().Format(time.DateTime+" MST") + ", " + relative(t, time.Now())
	}
	_, err = fmt.Fprintf(w, "name     %s\nholder   %s\nsince    %s\ntoken    %v\nwaiters  %d\n", cell(name), cell(info.Metadata), since, info.Token, info.Waiters)
	if err == nil && info.Sharers > 0 {
		_, err = fmt.Fprintf(w, "shared   %s; the one above has the smallest token\n", sharersOf(info))
	}
	return err
}

// sharersOf describes the holders of a shared lock.
func sharersOf(info distlock.Info) string {
	if info.Limit == 0 {
		return count(info.Sharers, "holder") + " with no limit"
	}
	return fmt.Sprintf("%s with a limit of %d", count(info.Sharers, "holder"), info.Limit)
}

type lockJSON struct {
	Name    string         `json:"name"`
	Held    bool           `json:"held"`
	Holder  string         `json:"holder,omitzero"`
	Since   time.Time      `json:"since,omitzero"`
	Token   distlock.Token `json:"token,omitzero"`
	Waiters int            `json:"waiters"`
	Sharers int            `json:"sharers,omitzero"`
	Limit   int            `json:"limit,omitzero"`
}

func lockToJSON(name string, info distlock.Info) lockJSON {
	return lockJSON{name, info.Held, info.Metadata, jsonTime(info.Requested), info.Token, info.Waiters, info.Sharers, info.Limit}
}
