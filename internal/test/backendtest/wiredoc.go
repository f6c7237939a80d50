package backendtest

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"example.com/distlock/internal/test/expect"
)

// A WireSection is the text below a heading of docs/wire.md. Other programs may rely on its examples, so
// they must match the code.
type WireSection string

// ReadWireDoc returns a backend's section. The test must run in the folder of that backend.
func ReadWireDoc(t *testing.T, heading string) WireSection {
	t.Helper()
	page, err := os.ReadFile("../docs/wire.md")
	expect.NoError(t, err)
	_, text, found := strings.Cut(string(page), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/wire.md has no section %s", heading)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return WireSection(text)
}

// Want fails the test unless s contains all the texts.
func (s WireSection) Want(t *testing.T, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(string(s), text) {
			t.Errorf("docs/wire.md does not contain %s", text)
		}
	}
}

// Examples returns the table rows that have n cells and a number in the second one, without the backticks
// around each cell. The test fails unless there are want such rows.
func (s WireSection) Examples(t *testing.T, n, want int) (rows [][]string) {
	t.Helper()
	for line := range strings.Lines(string(s)) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		for i, cell := range cells {
			cells[i] = strings.Trim(strings.TrimSpace(cell), "`")
		}
		if len(cells) == n && CellNumber(cells[1]) > 0 {
			rows = append(rows, cells)
		}
	}
	if len(rows) != want {
		t.Errorf("docs/wire.md has %d examples with %d columns, want %d", len(rows), n, want)
	}
	return rows
}

// CellNumber returns the value of a cell, or 0 if it is no number.
func CellNumber(cell string) int64 {
	n, _ := strconv.ParseInt(cell, 10, 64)
	return n
}
