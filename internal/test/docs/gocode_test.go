package docs

import (
	"encoding/json"
	"fmt"
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"testing"
)

// A program is the source of a Go block with a package clause.
type program string

// checkGo parses a Go block, or adds it to c.programs.
func (c *checker) checkGo(file string, code snippet) {
	source := fmt.Sprintf("//line %s:%d\n%s", file, code.line, code.text) // errors name the page
	parse := func(source string, mode parser.Mode) error {
		_, err := parser.ParseFile(token.NewFileSet(), "", source, mode|parser.SkipObjectResolution)
		return err
	}
	if parse(source, parser.PackageClauseOnly) == nil {
		c.programs = append(c.programs, program(source))
		return
	}
	declarations := parse("package p\n"+source, 0)
	statements := parse("package p\nfunc _() {\n"+source+"}", 0)
	if declarations != nil && statements != nil {
		c.fault(file, code.line, "neither Go declarations (%v) nor statements (%v)", declarations, statements)
	}
}

// compile compiles each program as a package of this module, and returns the errors.
func compile(t *testing.T, programs []program) error {
	if testing.Short() {
		t.Skip("-short: runs the compiler")
	}
	if len(programs) == 0 {
		return nil
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	module, err := filepath.Abs(root)
	must(err)
	temp := t.TempDir()
	overlay := filepath.Join(temp, "overlay.json")
	args := []string{"list", "-export", "-buildvcs=false", "-f=", "-overlay=" + overlay} // unlike go build, it never links
	if hasRace() {
		args = append(args, "-race") // reuses the packages that go test has compiled
	}
	replace := map[string]string{}
	for i, source := range programs {
		name := fmt.Sprint("block", i)
		file := filepath.Join(temp, name+".go")
		must(os.WriteFile(file, []byte(source), 0o600))
		replace[filepath.Join(module, self, name, "block.go")] = file
		args = append(args, "./"+self+"/"+name)
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	must(err)
	must(os.WriteFile(overlay, text, 0o600))
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = module
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

func hasRace() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
