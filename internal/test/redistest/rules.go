package redistest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// DocumentedRules returns the ACL rules that the pages on Redis and Redlock give for a kind of user:
// "redis", "cluster", "redlock", "list", "fence" or "sentinel".
func DocumentedRules(t testing.TB, kind string) []string {
	t.Helper()
	path := filepath.Join("docs", "deploying", "redis.md")
	if kind == "redlock" {
		path = filepath.Join("docs", "deploying", "redlock.md")
	}
	page, err := os.ReadFile(path)
	for range 3 { // tests run in the folder of their package
		if err != nil {
			path = filepath.Join("..", path)
			page, err = os.ReadFile(path)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	_, rest, marked := strings.Cut(string(page), "<!-- rules: "+kind+" -->\n```\n")
	block, _, closed := strings.Cut(rest, "```")
	if !marked || !closed {
		t.Fatalf("%s has no rules for %q", path, kind)
	}
	if kind == "cluster" { // the page lists only the additional rules
		return append(DocumentedRules(t, "redis"), strings.Fields(block)...)
	}
	return strings.Fields(block)
}
