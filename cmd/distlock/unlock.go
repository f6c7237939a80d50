package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"example.com/distlock"
	"example.com/distlock/internal/serverurl"
)

const unlockHelp = `usage: distlock unlock [flags] name

distlock unlock shows the holder of a lock, asks, and takes the lock away from that holder. If
the lock has a new holder by then, nothing is removed. In a script there is no terminal to ask on,
so give -token or -yes.

It removes only one holder of a shared lock: the one with the smallest token, or the one that -token
names. A loop over unlock -yes would also remove the waiters that get the lock next.

Stop the holder first, if you can. It may take a third of its TTL to notice the loss, and until then
it works at the same time as the next holder. A crashed holder's lock is free after its TTL anyway.

-json prints the field "removed", and the fields of distlock list as they were before the removal.
`

const unlockExitCodes = "  3  nothing was removed: the lock is free, has another holder, or the answer was no\n"

func runUnlock(ctx context.Context, env env, args []string) error {
	a := newOperatorArgs("unlock", unlockHelp, unlockExitCodes)
	var token distlock.Token
	a.flags.Func("token", "do not ask, but remove only the holder with this `token`, as list and inspect show it", func(text string) error {
		if token.UnmarshalText([]byte(strings.Trim(text, "\" \t\r\n"))) != nil || token == 0 {
			return errors.New("want the number that distlock inspect shows")
		}
		return nil
	})
	yes := a.flags.Bool("yes", false, "do not ask")
	if err := a.parseWithName(env, args); err != nil {
		return err
	}
	client, holders, err := a.inspect(ctx)
	if err != nil {
		return err
	}
	defer closeSoon(client)

	info := holders[max(0, slices.IndexFunc(holders, func(h distlock.Info) bool { return h.Token == token }))]
	if !info.Held {
		a.find(ctx, info) // for its warning
	}
	asks := info.Held && token == 0 && !*yes
	if !a.json {
		err = a.describe(env.stdout, info)
	} else if asks && isTerminal(env.stdin) {
		err = a.describe(env.stderr, info)
	}
	if err == nil && asks {
		err = confirm(ctx, env, info)
	}
	if err == nil {
		err = unlock(ctx, client, a.name, info, token)
	}
	switch {
	case a.json && (err == nil || errors.As(err, new(*statusError))): // after other errors, the outcome is unknown
		return errors.Join(err, writeJSON(env.stdout, struct {
			lockJSON
			Removed bool `json:"removed"`
		}{lockToJSON(serverurl.RedactName(a.name), info), err == nil}))
	case err == nil && info.Sharers > 1:
		_, err = fmt.Fprintf(env.stdout, "removed this holder, which leaves %s\n", count(info.Sharers-1, "other holder"))
	case err == nil:
		_, err = fmt.Fprintln(env.stdout, "removed this holder")
	}
	return err
}

// unlock removes the holder that info describes. If token is not 0, it must be that holder's.
func unlock(ctx context.Context, client *distlock.Client, name string, info distlock.Info, token distlock.Token) error {
	switch {
	case !info.Held:
		return &statusError{exitNothing, errors.New("nothing removed: the lock is free")}
	case token != 0 && token != info.Token && info.Sharers > 0:
		return &statusError{exitNothing, fmt.Errorf("nothing removed: no holder has the token %v%s", token, otherHolders(info))}
	case token != 0 && token != info.Token:
		return &statusError{exitNothing, fmt.Errorf("nothing removed: the holder has the token %v, not %v", info.Token, token)}
	}
	err := client.ForceUnlock(ctx, name, info.Token)
	if errors.Is(err, distlock.ErrNotHeld) {
		return &statusError{exitNothing, errors.New("nothing removed: this holder no longer has the lock")}
	}
	return err
}

// otherHolders returns the end of a message, which says where the holders besides info are shown.
func otherHolders(info distlock.Info) string {
	if info.Sharers < 2 {
		return ""
	}
	return fmt.Sprintf("; distlock inspect shows all %d holders", info.Sharers)
}

// confirm returns an error unless the user answers yes.
func confirm(ctx context.Context, env env, info distlock.Info) error {
	if !isTerminal(env.stdin) {
		return usageError("nothing removed: without a terminal to ask on, add -token %v to remove this holder%s", info.Token, otherHolders(info))
	}
	if info.Sharers > 1 {
		fmt.Fprintf(env.stderr, "This removes only the holder above, and leaves %s.\n", count(info.Sharers-1, "other holder"))
	}
	fmt.Fprint(env.stderr, "If this holder is still running, it can overlap with the next one. Remove it? [y/N] ")
	answer := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(env.stdin).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case <-ctx.Done():
		fmt.Fprintln(env.stderr)
		return operatorError(ctx.Err())
	case line := <-answer:
		if line != "y" && line != "yes" {
			return &statusError{exitNothing, errors.New("nothing removed")}
		}
		return nil
	}
}
