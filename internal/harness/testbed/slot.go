package testbed

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
)

// The servers' ports are below the range that systems use for outgoing connections.
// Otherwise an outgoing connection could take the port of a server that is restarting. A
// client that keeps dialing that server could even connect to itself.
const (
	firstPort    = 15000
	portsPerSlot = 128
	slots        = (32000 - firstPort) / portsPerSlot
)

// slot is a directory and a range of ports that only one Bed uses at a time. The Bed owns
// the slot through a file lock. The system releases this lock when the process ends, even
// if it is killed. A later Bed can then take the slot and remove leftover files and
// containers.
type slot struct {
	dir  string // directory of the bed's servers; removed by close
	lock *os.File

	// guard listens on the slot's first port. Programs of other users, or with another TMPDIR, do not
	// see the file lock. They could start a server on the port of one that this Bed has killed.
	guard net.Listener

	// janitor is a process that waits until this process ends. Then it kills the
	// remaining servers and removes dir. It has a copy of lock's file descriptor, so that
	// no other Bed can take the slot before it has finished.
	janitor   *exec.Cmd
	janitorIn *os.File // write end of the janitor's standard input; the janitor waits until it is closed

	mu   sync.Mutex
	used map[int]bool
	next int
	base int

	overflow *slot // lends its ports when all of these are used; nil until then
}

// janitorScript gets the slot's directory as its argument, and reads the address of the engine and the
// label of its containers, if any. It looks for those twice, since the engine may still be creating one.
// Each server's process ID is the name of a file in the directory
// pids. The file is created before the server starts, so no server can start after the
// directory was removed. The directory tools lists programs such as initdb in the same way,
// which must clean up after themselves. A link leads to a server's directory outside the slot.
const janitorScript = familyFunctions + `
engine=
while read -r first && read -r second; do engine=$first label=$second; done
for f in "$1"/pids/*; do
	if [ -e "$f" ]; then kill_family "${f##*/}"; fi
done
for f in "$1"/tools/*; do
	if [ -e "$f" ]; then kill "${f##*/}" && await_end "${f##*/}"; fi
done
for dir in "$1"/*; do
	free_memory "$dir"
	if [ -L "$dir" ]; then rm -rf -- "$(readlink "$dir")"; fi
done
remove_containers() {
	ids=$(docker -H "$engine" ps -aq --filter "label=$label")
	if [ -n "$ids" ]; then docker -H "$engine" rm -f -v $ids; fi
}
if [ -n "$engine" ] && command -v docker >/dev/null; then
	remove_containers
	sleep 2
	remove_containers
	docker -H "$engine" network prune -f --filter "label=$label"
fi
rm -rf -- "$1"
`

func takeSlot() (*slot, error) {
	parent := filepath.Join(os.TempDir(), "distlock-testbed-"+strconv.Itoa(os.Getuid()))
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return nil, err
	}
	for i := range slots {
		dir := filepath.Join(parent, fmt.Sprintf("slot-%03d", i))
		f, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil {
			return nil, err
		}
		if !tryLock(f) {
			_ = f.Close()
			continue
		}
		s := &slot{dir: dir, lock: f, used: make(map[int]bool), base: firstPort + i*portsPerSlot}
		if s.guard, err = net.Listen("tcp", loopback(s.base)); err != nil {
			_ = f.Close()
			continue
		}
		s.used[s.base] = true
		// Start at a random port. Clients of the previous Bed may still try to reach its
		// servers, and should not find new servers at the same ports.
		s.next = rand.IntN(portsPerSlot)
		if err := s.prepare(); err != nil {
			return nil, errors.Join(err, s.guard.Close(), f.Close())
		}
		return s, nil
	}
	return nil, fmt.Errorf("testbed: all %d slots in %s are in use", slots, parent)
}

// label returns the label of the slot's containers. It contains the directory, whose name
// contains the user ID. So a Bed never removes the containers of other users.
func (s *slot) label() string { return labelKey + "=" + s.dir }

const labelKey = "distlock.testbed"

func (s *slot) prepare() error {
	if err := os.RemoveAll(s.dir); err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Join(s.dir, "pids"), 0o700), os.MkdirAll(filepath.Join(s.dir, "tools"), 0o700))
}

// watch starts the janitor.
func (s *slot) watch() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	cmd := exec.Command("/bin/sh", "-c", janitorScript, "distlock-testbed-janitor", s.dir)
	cmd.Stdin = r
	cmd.ExtraFiles = []*os.File{s.lock}
	cmd.Dir = "/"
	detach(cmd)
	if err := cmd.Start(); err != nil {
		_ = w.Close()
		return err
	}
	s.janitor, s.janitorIn = cmd, w
	return nil
}

// watchContainers tells the janitor to remove the slot's containers from an engine, too. "" takes that back.
func (s *slot) watchContainers(engine string) error {
	_, err := fmt.Fprintf(s.janitorIn, "%s\n%s\n", engine, s.label())
	return err
}

// close tells the janitor to clean up, and waits until it has finished.
func (s *slot) close() error {
	var err error
	if s.janitor != nil {
		_ = s.janitorIn.Close()
		err = s.janitor.Wait()
	} else {
		err = os.RemoveAll(s.dir)
	}
	if s.overflow != nil {
		err = errors.Join(err, s.overflow.close())
	}
	return errors.Join(err, s.guard.Close(), s.lock.Close())
}

// port reserves a port of the slot on which no program listens.
func (s *slot) port() (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for range portsPerSlot {
		p := s.base + s.next
		s.next = (s.next + 1) % portsPerSlot
		if s.used[p] {
			continue
		}
		// On macOS, a server on all addresses and one on 127.0.0.1 can have the same port.
		if !canListen(":"+strconv.Itoa(p)) || !canListen(loopback(p)) {
			continue
		}
		s.used[p] = true
		return p, nil
	}
	if s.overflow == nil {
		var err error
		if s.overflow, err = takeSlot(); err != nil {
			return 0, fmt.Errorf("testbed: no free port between %d and %d: %w", s.base, s.base+portsPerSlot-1, err)
		}
	}
	return s.overflow.port()
}

func canListen(addr string) bool {
	ln, err := net.Listen("tcp", addr)
	return err == nil && ln.Close() == nil
}

func (s *slot) ports(n int) ([]int, error) {
	out := make([]int, n)
	for i := range out {
		p, err := s.port()
		if err != nil {
			s.free(out[:i]...)
			return nil, err
		}
		out[i] = p
	}
	return out, nil
}

func (s *slot) free(ports ...int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range ports {
		delete(s.used, p)
	}
	if s.overflow != nil {
		s.overflow.free(ports...)
	}
}
