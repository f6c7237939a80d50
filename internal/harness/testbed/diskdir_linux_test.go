package testbed

import (
	"io"
	"os"
	"testing"
)

func TestDurableServersAreOnDisk(t *testing.T) {
	SkipIfShort(t)
	if !inMemory("/dev/shm") || inMemory("/var/tmp") {
		t.Skip("needs /dev/shm in memory, and /var/tmp on a disk")
	}
	memory, err := os.MkdirTemp("/dev/shm", "distlock-") //nolint:usetesting // it must be in memory
	check(t, err)
	defer os.RemoveAll(memory)
	t.Setenv("TMPDIR", memory)
	b, err := Open(t.Context(), Config{Provider: "processes", Log: io.Discard})
	check(t, err)
	defer b.Close()
	s, err := b.Redis(t.Context(), Durable())
	if err != nil {
		giveUp(t, err)
	}
	dir := s.inst.(*process).dir
	if inMemory(dir) || !exists(dir+"/data/appendonlydir") && !exists(dir+"/data/appendonly.aof") {
		t.Errorf("%s is in memory, or does not have the server's log", dir)
	}
	if check(t, b.Close()); exists(dir) {
		t.Errorf("Close has left %s", dir)
	}
}
