package supervise

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

func TestBothWaysFindChildren(t *testing.T) {
	odd := filepath.Join(t.TempDir(), "a) S 1 (b") // looks like the next fields of stat
	if err := os.Symlink("/bin/sleep", odd); err != nil {
		t.Fatal(err)
	}
	var want []int
	for _, path := range []string{"/bin/sleep", odd} {
		cmd := &exec.Cmd{Path: path, Args: []string{"sleep", "100"}}
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		defer cmd.Wait()
		defer cmd.Process.Kill()
		want = append(want, cmd.Process.Pid)
	}
	slices.Sort(want)
	for name, children := range map[string]func(int) []int{"default": childLister(), "search": searchChildren()} {
		if got := slices.Sorted(slices.Values(children(os.Getpid()))); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
