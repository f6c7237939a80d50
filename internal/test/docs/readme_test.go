package docs

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Each row of the README's first table names an example, or a test, that go test runs.
func TestReadmeExamples(t *testing.T) {
	readme, err := os.ReadFile(filepath.Join(root, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	rows := regexp.MustCompile(`(?m)^\| .* \| \[(\w+)\]\(([^)]*)\) \|$`).FindAllStringSubmatch(string(readme), -1)
	if len(rows) < 12 {
		t.Fatalf("found %d rows, want at least 12", len(rows))
	}
	for _, row := range rows {
		name, file := row[1], row[2]
		source, err := os.ReadFile(filepath.Join(root, file))
		if err != nil {
			t.Error(err)
		}
		_, example, _ := strings.Cut(string(source), "\nfunc Example"+name+"() {\n")
		example, _, _ = strings.Cut(example, "\n}\n")
		if !strings.Contains(example, "// Output:") && !strings.Contains(string(source), "\nfunc Test"+name+"(") {
			t.Errorf("%s has no Example%s with an output", file, name)
		}
	}
}
