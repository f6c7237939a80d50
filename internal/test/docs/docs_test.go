package docs

import (
	"os"
	"testing"
)

func TestDocs(t *testing.T) {
	t.Parallel()
	c := check(os.DirFS(root))
	for _, fault := range c.faults {
		t.Error(fault)
	}
	t.Run("Go blocks", func(t *testing.T) {
		if err := c.goCode.typeCheck(t); err != nil {
			t.Errorf("a Go block does not compile: %v", err)
		}
	})
}
