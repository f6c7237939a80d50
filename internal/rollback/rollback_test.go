package rollback

import "testing"

func TestDetector(t *testing.T) {
	var d Detector
	for _, write := range []struct {
		what           string
		before, number int64
		warns          bool
	}{
		{"the first", 0, 70, false},
		{"one whose reply comes late", 0, 60, false},
		{"the next", 70, 71, false},
		{"the first after a restore", 71, 5, true},
		{"one that was sent with it", 71, 6, false},
		{"the next", 6, 7, false},
		{"one with a number that was given before", 7, 7, true},
	} {
		if err := d.Record(write.before, write.number); (err != nil) != write.warns {
			t.Errorf("%s: %v", write.what, err)
		}
	}
}
