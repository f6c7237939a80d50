package testbed

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestContainersAndProcessesCountDiskWrites(t *testing.T) {
	t.Parallel()
	s := Redis(t, Own(), Durable())
	if _, known := DiskWrites([]*Server{s, {}}); known {
		t.Error("the sum is known, although one server is external")
	}
	if _, ok := s.inst.(*ctr); ok && os.Getuid() != 0 {
		t.Skip("only root can see what a container writes")
	}
	const tmpfs = 0x01021994
	var fs syscall.Statfs_t
	if err := syscall.Statfs(os.TempDir(), &fs); err == nil && fs.Type == tmpfs {
		t.Skip("the temporary directory is in memory")
	}
	const size = 50_000
	before, _ := DiskWrites([]*Server{s})
	if err := tell(t.Context(), s.Addr(), "SET key "+strings.Repeat("x", size)+"\r\n"); err != nil {
		t.Fatal(err)
	}
	if after, known := DiskWrites([]*Server{s}); !known || after-before < size || after-before > 2*size {
		t.Errorf("a value of %d bytes counts as %d (known: %v)", size, after-before, known)
	}
}
