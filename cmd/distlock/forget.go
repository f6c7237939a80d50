package main

import (
	"context"
	"fmt"

	"example.com/distlock"
	"example.com/distlock/internal/serverurl"
)

const forgetHelp = `usage: distlock forget [flags] name

distlock forget removes the mark that says that a job is done. The next distlock run -once with
this name, or the next call of Once, runs the job again. distlock list -marks shows the names.

For a periodic job of Repeat, forget name/.repeat resets the count of attempts, and ends their pause.

-json prints name and removed.
`

func runForget(ctx context.Context, env env, args []string) error {
	a := newOperatorArgs("forget", forgetHelp, "  3  nothing was removed: the name has no mark\n")
	if err := a.parseWithName(env, args); err != nil {
		return err
	}
	var found bool
	client, err := a.connect(ctx, func(ctx context.Context, client *distlock.Client) (err error) {
		found, err = client.Forget(ctx, a.name)
		return err
	})
	if err != nil {
		return err
	}
	defer closeSoon(client)
	if a.json {
		err = writeJSON(env.stdout, struct {
			Name    string `json:"name"`
			Removed bool   `json:"removed"`
		}{serverurl.RedactName(a.name), found})
	} else if found {
		_, err = fmt.Fprintf(env.stdout, "removed the mark of %q, so the job can run again\n", serverurl.RedactName(a.name))
	}
	if err == nil && !found {
		a.warnOfWildcard("list -marks")
		return &statusError{exitNothing, fmt.Errorf("nothing removed: %q is not marked as done; see distlock list -marks", a.name)}
	}
	return err
}
