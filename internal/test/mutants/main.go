// Mutants lists bugs that the tests must catch, each as a few edits of the source. The edits
// reach the compiler through an overlay, so the working tree never changes. `make mutants` tries
// them all, RUN=etcd/ selects by name, and ARGS=-v shows how each test fails.
//
// A mutant is caught if its test passes without it and fails with it. If it has SURVIVED, strengthen the
// test. If it is BROKEN, the trial shows nothing: the mutant does not compile, or the test is skipped, times
// out or fails without it.
//
// A bug belongs in the list if it breaks exclusion, tokens, the loss signal or jobs, or if it gives a caller a
// wrong answer. A bug of tuning, which only costs time, requests or connections, needs just its test. Most bugs
// in logins, dials, pools, pauses and the handling of overload are of that kind.
//
// To add a mutant, give it a name, a sentence, a quick test, and edits whose old text occurs once in its
// file, which may be a Lua script. Check that the test fails because of that bug. This package's tests check that the
// edits still apply, and that the test is not marked as slow. If they do not, put the same bug into the new code. Remove a mutant only if its bug can
// no longer exist, or no longer does such harm.
//
// The command writes the overlay of one mutant, so that any test can be run against its bug:
//
//	go run ./internal/test/mutants redis/empty-reply-renews /tmp/bug.json
//	go test -overlay /tmp/bug.json ./redisbackend
//
// Without arguments, it lists the mutants. Run it in the root of the module.
package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

func main() {
	if err := command(".", os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func command(root string, args []string) error {
	if len(args) == 0 {
		for _, m := range all {
			fmt.Printf("%-40s %s\n", m.name, m.bug)
		}
		return nil
	}
	if len(args) != 2 {
		return errors.New("usage: go run ./internal/test/mutants [NAME OVERLAY.json]")
	}
	i := slices.IndexFunc(all, func(m mutant) bool { return m.name == args[0] })
	if i < 0 {
		return fmt.Errorf("no mutant is named %q; run the command without arguments for a list", args[0])
	}
	return all[i].writeOverlay(root, args[1])
}
