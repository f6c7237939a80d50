package testbed

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestContainersAndProcessesHaveAPID(t *testing.T) {
	t.Parallel()
	s := Redis(t, Own())
	if s.bed.Published() && s.PID() == 0 {
		t.Skip("the engine is rootless, or in a virtual machine")
	}
	for _, when := range []string{"at first", "after a restart"} {
		if when != "at first" {
			s.Restart(t, true)
		}
		// Redis writes its port into its command line.
		command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", s.PID()))
		if !strings.Contains(string(command), strings.TrimPrefix(s.Addr(), "127.0.0.1")) {
			t.Errorf("%s: process %d is %q, %v; want the server at %s", when, s.PID(), command, err, s.Addr())
		}
	}
	if c, ok := s.inst.(*ctr); ok && inContainer(os.Getpid(), c.id) {
		t.Error("the test's process counts as the container's")
	}
}
