package setup

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"example.com/distlock/bench/internal/results"
)

func TestGoCodeLines(t *testing.T) {
	src := "// Package p.\npackage p\n\n/* two\nlines */ var x = `a\n\nb` // end\n\nfunc f() {\n\t// nothing\n}\n"
	if n := goCodeLines([]byte(src)); n != 6 { // package, three lines of the string, func, closing brace
		t.Errorf("%d lines, want 6", n)
	}
	if n := luaLines("-- header\n\nlocal x = 1\n  -- more\nreturn x\n"); n != 2 {
		t.Errorf("%d lines of Lua, want 2", n)
	}
}

// The go command knows which files a backend adds to a program, wherever they are.
func TestCountCodeAgreesWithGoList(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: runs the go command")
	}
	root, ok := sourceRoot()
	if _, file, _, _ := runtime.Caller(0); !filepath.IsAbs(file) { // built with -trimpath
		root = "../../.."
	} else if !ok {
		t.Fatal("the source was not found")
	}
	core := filesOf(t, module)
	for _, dir := range packages {
		var want results.Code
		for _, name := range filesOf(t, module+"/"+dir) {
			src, err := os.ReadFile(filepath.Join(root, name))
			switch {
			case err != nil:
				t.Fatal(err)
			case slices.Contains(core, name), strings.HasSuffix(name, "_test.go"):
			case strings.HasSuffix(name, ".lua"):
				want.Lua += luaLines(string(src))
			case strings.HasPrefix(name, dir):
				want.Own += goCodeLines(src)
			default:
				want.Shared += goCodeLines(src)
			}
		}
		if got, err := countCode(os.DirFS(root), dir); got != want {
			t.Errorf("%s: got %+v (%v), want %+v", dir, got, err, want)
		}
	}
}

// filesOf lists the files of this module from which pkg is built on any system.
func filesOf(t *testing.T, pkg string) (names []string) {
	const format = `{{.ImportPath}} {{join .GoFiles " "}} {{join .IgnoredGoFiles " "}} {{join .EmbedFiles " "}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", format, pkg).Output()
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(out)) {
		if rest, ours := strings.CutPrefix(line, module); ours {
			dir, files, _ := strings.Cut(rest, " ")
			for file := range strings.FieldsSeq(files) {
				names = append(names, filepath.Join(".", dir, file))
			}
		}
	}
	return names
}
