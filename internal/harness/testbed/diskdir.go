package testbed

import (
	"crypto/rand"
	"os"
	"path/filepath"
)

// DiskDir returns the directory under which [Durable] processes keep their data. That is [os.TempDir], unless it
// is in memory, where a sync costs nothing.
func DiskDir() (string, error) {
	for _, dir := range []string{os.TempDir(), "/var/tmp"} {
		if exists(dir) && !inMemory(dir) {
			return dir, nil
		}
	}
	return "", &MissingError{What: "disk for the servers", Why: "the temporary directories are in memory", Help: "set TMPDIR to a directory on a disk"}
}

// chooseDisk moves the directory of a durable server, if the slot is in memory.
func (p *process) chooseDisk() error {
	if !p.spec.durable || !inMemory(filepath.Dir(p.dir)) {
		return nil
	}
	disk, err := DiskDir()
	if err != nil {
		return err
	}
	return p.moveOutside(disk)
}

// moveOutside gives p a directory under parent instead of the one in the slot. The janitor finds it through a link.
func (p *process) moveOutside(parent string) error {
	p.link, p.dir = p.dir, filepath.Join(parent, "distlock-"+p.spec.name+"-"+rand.Text())
	return os.Symlink(p.dir, p.link)
}
