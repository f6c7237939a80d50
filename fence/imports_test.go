package fence_test

import (
	"os/exec"
	"strings"
	"testing"
)

// Programs choose their own database driver, so the package needs no other module than the core does.
func TestImportsNoDriver(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: runs the go command")
	}
	t.Parallel()
	const foreign = `{{if and .Module (not .Module.Main) (ne .Module.Path "golang.org/x/text")}}{{.ImportPath}}{{end}}`
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", foreign, ".").Output()
	must(t, err)
	if packages := strings.Fields(string(out)); len(packages) > 0 {
		t.Errorf("package fence depends on %s", packages)
	}
}
