package main

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
)

func TestCommandWritesOverlay(t *testing.T) {
	m, path := all[len(all)-1], filepath.Join(t.TempDir(), "bug.json")
	for _, args := range [][]string{{m.name}, {"core/unknown", path}} {
		if command(moduleRoot, args) == nil {
			t.Errorf("the arguments %q were accepted", args)
		}
	}
	if err := command(moduleRoot, []string{m.name, path}); err != nil {
		t.Fatal(err)
	}
	var overlay struct{ Replace map[string]string }
	data, _ := os.ReadFile(path)
	if err := json.Unmarshal(data, &overlay); err != nil {
		t.Fatal(err)
	}
	files, _ := m.apply(moduleRoot)
	for original, want := range files {
		if got, err := os.ReadFile(overlay.Replace[original]); string(got) != want {
			t.Errorf("the overlay lacks the changed %s (%v)", original, err)
		}
	}
}
