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

// foreignWords are the words in headings that come from a server, a client library or the system.
var foreignWords = []string{
	"connection refused", "authentication failed",
	"WRONGPASS", "OOM command not allowed", "READONLY", "NOREPLICAS",
	"session has been expired", "database space exceeded", "no leader", "SQLSTATE 53300",
}

// TestTroubleshooting keeps the page's messages in step with the code. The heading of an entry has the
// fixed words of its messages in backticks. A code block without a language has the messages, with an
// empty line between two.
func TestTroubleshooting(t *testing.T) {
	t.Parallel()
	files := os.DirFS(root)
	text, err := fs.ReadFile(files, "docs/deploying/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	literals := productLiterals(t, files)
	entries := regexp.MustCompile(`(?m)^#+ `).Split(string(text), -1)
	checked := 0
	for _, entry := range entries {
		heading, body, _ := strings.Cut(entry, "\n")
		messages := quotedMessages(body)
		var fixed []string
		for _, span := range parse(heading).code {
			fixed = append(fixed, span.text)
		}
		for _, message := range messages {
			if !slices.ContainsFunc(fixed, func(words string) bool { return strings.Contains(message, words) }) {
				t.Errorf("%s: the heading has no words of the message %q", heading, message)
			}
		}
		for _, words := range fixed {
			checked++
			if !anyContains(messages, words) {
				t.Errorf("%s: no message below the heading has %q", heading, words)
			}
			if slices.Contains(foreignWords, words) {
				continue
			}
			for part := range strings.SplitSeq(words, ": ") { // a wrapped error has a literal for each part
				if !anyContains(literals, part) {
					t.Errorf("%s: no string in the code has %q; quote the message as it is printed now", heading, part)
				}
			}
		}
	}
	if checked == 0 {
		t.Error("found no heading with words in backticks")
	}
}

func anyContains(texts []string, words string) bool {
	return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(text, words) })
}

// quotedMessages returns the messages in the code blocks of an entry, each on one line.
func quotedMessages(body string) (messages []string) {
	for _, code := range parse(body).code {
		if code.language == "" && strings.HasSuffix(code.text, "\n") { // a block, not a span
			for message := range strings.SplitSeq(code.text, "\n\n") {
				messages = append(messages, strings.Join(strings.Fields(message), " "))
			}
		}
	}
	return messages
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
