package docs

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/internal/test/expect"
)

func TestQuotesOfTheService(t *testing.T) {
	t.Parallel()
	read := func(name string) string {
		text, err := os.ReadFile(name)
		expect.NoError(t, err)
		return string(text)
	}
	unindent := strings.NewReplacer("\t", "").Replace
	files, _ := filepath.Glob(root + "/examples/service/*.go") // fails only for a bad pattern
	var sources []string
	for _, name := range files {
		sources = append(sources, unindent(read(name)))
	}
	// A Go block is a quote if it has the text.
	for page, text := range map[string]string{"docs/using/service.md": "", "docs/using/fencing.md": "func claimOrder"} {
		quotes := 0
		for _, code := range parse(read(filepath.Join(root, page))).code {
			if code.language != "go" || !strings.Contains(code.text, text) {
				continue
			}
			if quotes++; !anyContains(sources, unindent(code.text)) {
				t.Errorf("%s:%d: examples/service does not have this code", page, code.line)
			}
		}
		if quotes == 0 {
			t.Errorf("%s has no quote", page)
		}
	}
}
