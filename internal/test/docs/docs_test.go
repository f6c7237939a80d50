package docs

import (
	"os"
	"testing"
)

const root = "../../.."

func TestDocs(t *testing.T) {
	t.Parallel()
	c := check(os.DirFS(root))
	for _, fault := range c.faults {
		t.Error(fault)
	}
	if len(c.blocks) == 0 {
		t.Error("found no Go block, not even the README's example")
	}
	t.Run("Go blocks", func(t *testing.T) {
		if err := c.typeCheck(t); err != nil {
			t.Errorf("a Go block does not compile: %v", err)
		}
	})
}
