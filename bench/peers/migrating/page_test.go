package migrating

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// blocks returns the code blocks of docs/using/migrating.md that are in the given language.
func blocks(t *testing.T, language string) (code []string) {
	// Read through a link: the cache of go test misses changes to paths outside the module.
	page, err := os.ReadFile("testdata/migrating.md")
	must(t, err)
	for _, match := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```$").FindAllSubmatch(page, -1) {
		code = append(code, string(match[1]))
	}
	return code
}

func TestPageShowsTheTestedCode(t *testing.T) {
	source, err := os.ReadFile("recipes_test.go")
	must(t, err)
	_, rest, _ := strings.Cut(string(source), "docs/using/migrating.md.\n")
	for _, block := range blocks(t, "go") {
		var ok bool
		if rest, ok = strings.CutPrefix(rest, "\n"+block); !ok {
			t.Fatalf("this block of the page is not next in recipes_test.go:\n%s", block)
		}
	}
	if rest != "" {
		t.Errorf("the page lacks:\n%s", rest)
	}
}
