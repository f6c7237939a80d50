package testbed

import "testing"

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
