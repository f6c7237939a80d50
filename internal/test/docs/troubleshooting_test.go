package docs

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// foreignWords are the parts of messages that come from a server, a client library or the system.
var foreignWords = []string{
	"connection refused", "i/o timeout", "context deadline exceeded", "authentication failed",
	"certificate signed by unknown authority", "failed to verify certificate", "certificate required",
	"WRONGPASS", "NOAUTH", "NOPERM", "OOM command not allowed", "READONLY", "NOREPLICAS",
	"session has been expired", "not authenticated",
	"database space exceeded", "no leader", "permission denied",
	"no pg_hba.conf entry", "server refused TLS connection", "remaining connection slots",
	"SQLSTATE 28000", "SQLSTATE 28P01", "SQLSTATE 42501", "SQLSTATE 42P01", "SQLSTATE 53300",
}

// TestTroubleshooting keeps the page's messages in step with the code. Under the heading "Messages", the first
// cell of each table row has the fixed words of its messages in backticks, with " … " for what is left out.
func TestTroubleshooting(t *testing.T) {
	t.Parallel()
	files := os.DirFS(root)
	text, err := fs.ReadFile(files, "docs/deploying/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	cells := messageCells(string(text))
	if len(cells) == 0 {
		t.Fatal(`found no table under the heading "Messages"`)
	}
	literals := productLiterals(t, files)
	separator := regexp.MustCompile(`: | … `) // a wrapped error has a literal for each part
	for _, cell := range cells {
		messages := parse(cell).code
		if len(messages) == 0 {
			t.Errorf("%s: the row has no message in backticks", cell)
		}
		for _, message := range messages {
			for _, part := range separator.Split(message.text, -1) {
				if !slices.Contains(foreignWords, part) && !anyContains(literals, part) {
					t.Errorf("%s: no string in the code has %q; quote the message as it is printed now", cell, part)
				}
			}
		}
	}
}

func anyContains(texts []string, words string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, words) })
}

// messageCells returns the first cell of each table row under the heading "Messages", without the header rows.
func messageCells(text string) (cells []string) {
	inMessages := false
	for line := range strings.Lines(text) {
		if heading, ok := strings.CutPrefix(line, "## "); ok {
			inMessages = strings.TrimSpace(heading) == "Messages"
		}
		if row, ok := strings.CutPrefix(line, "|"); ok && inMessages {
			cell, _, _ := strings.Cut(row, "|")
			if cell = strings.TrimSpace(cell); cell != "message" && cell != "---" {
				cells = append(cells, cell)
			}
		}
	}
	return cells
}

// productLiterals returns the string literals of the library and the command. It leaves out the code that
// tests or shows them, where a copy of a message could outlive the original.
func productLiterals(t *testing.T, files fs.FS) (literals []string) {
	t.Helper()
	others := []string{"bench", "conformance", "examples", "internal/harness", "internal/test", "cmd/distlock/internal/demo"}
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && (slices.Contains(others, name) || strings.HasPrefix(entry.Name(), ".")):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		source, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		var s scanner.Scanner
		s.Init(token.NewFileSet().AddFile(name, -1, len(source)), source, nil, 0)
		for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
			if text, err := strconv.Unquote(literal); kind == token.STRING && err == nil {
				literals = append(literals, text)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return literals
}
