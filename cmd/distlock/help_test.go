package main

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

// TestCommandsPage checks that docs/reference/commands.md has the help texts. With DISTLOCK_UPDATE=1, it writes the page.
func TestCommandsPage(t *testing.T) {
	const path = "../../docs/reference/commands.md"
	var page strings.Builder
	page.WriteString("# Commands\n\nThis page is generated from `distlock help`. The [README](../../README.md#the-command) says how to install the command.\n")
	section := func(topic string) {
		code, out, errs := program(t.Context(), "help", topic)
		if code != exitOK {
			t.Fatalf("help %s: exit %d\n%s", topic, code, errs)
		}
		fmt.Fprintf(&page, "\n## %s\n\n```\n%s\n```\n", topic, strings.TrimSpace(out))
	}
	var others strings.Builder
	for _, c := range commands {
		switch {
		case c.name == "bench", c.name == "demo", c.name == "version":
			fmt.Fprintf(&others, "- `distlock %s`: %s.\n", c.name, c.summary)
		case c.summary != "":
			section(c.name)
		}
	}
	section("urls")
	fmt.Fprintf(&page, "\n## Other commands\n\n`distlock help <command>` explains these:\n\n%s", &others)
	if os.Getenv("DISTLOCK_UPDATE") != "" {
		if err := os.WriteFile(path, []byte(page.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); string(got) != page.String() {
		t.Errorf("%s is out of date (%v): run this test with DISTLOCK_UPDATE=1", path, err)
	}
}
