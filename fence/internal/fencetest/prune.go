package fencetest

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"example.com/distlock/fence"
	"example.com/distlock/fence/internal/claim"
)

// Recipe returns the code in a language from the section "Pruning" of docs/using/fencing.md.
func Recipe(language string) string {
	page, err := os.ReadFile(filepath.Join("..", "docs", "using", "fencing.md"))
	if err != nil { // the test is in a subpackage
		page, err = os.ReadFile(filepath.Join("..", "..", "docs", "using", "fencing.md"))
	}
	_, section, _ := strings.Cut(string(page), "\n## Pruning\n")
	_, rest, _ := strings.Cut(section, "```"+language+"\n")
	code, _, found := strings.Cut(rest, "```")
	if !found {
		panic(errors.Join(errors.New("docs/using/fencing.md has no recipe in "+language), err))
	}
	return code
}

// Pruning removes the records of earlier generations, and changes nothing for the current one.
func prune(t *testing.T, s Store) {
	ctx := bounded(t)
	for name, c := range map[string]claim.Claim{
		"unused":  {Generation: 9, Token: 96},
		"resting": {Generation: 0, Token: 96},
		"current": {Generation: 10, Token: 64},
		"newer":   {Generation: 11, Token: 1},
	} {
		must(t, s.Update(ctx, name, c, add(1)))
	}
	if deleted, err := s.Prune(ctx, 10); deleted != 2 {
		t.Errorf("deleted %d records, %v; want 2", deleted, err)
	}
	for name, want := range map[string]error{"resting": nil, "current": fence.ErrStale, "newer": fence.ErrStale} {
		if err := s.Update(ctx, name, claim.Claim{Generation: 10, Token: 32}, add(1)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
}
