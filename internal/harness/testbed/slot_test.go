package testbed

import (
	"slices"
	"testing"
)

func TestSlotsOfDifferentDirectories(t *testing.T) {
	bases := make(map[int]bool)
	for range 2 {
		t.Setenv("TMPDIR", t.TempDir())
		s, err := takeSlot()
		if err != nil {
			t.Fatal(err)
		}
		defer s.close()
		if bases[s.base] {
			t.Errorf("two slots have the ports from %d", s.base)
		}
		bases[s.base] = true
	}
}

func TestSlotOverflows(t *testing.T) {
	s, err := takeSlot()
	check(t, err)
	defer func() { check(t, s.close()) }()
	ports, err := s.ports(portsPerSlot + 1)
	check(t, err)
	if slices.Sort(ports); len(slices.Compact(ports)) != portsPerSlot+1 {
		t.Errorf("a port is given out twice: %v", ports)
	}
	if s.free(ports...); len(s.overflow.used) != 1 {
		t.Errorf("the further slot still has the ports %v, want only its guard's", s.overflow.used)
	}
}
