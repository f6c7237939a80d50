package zkbackend

import (
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/guarantees"
)

func TestGuarantees(t *testing.T) {
	h := newHarness(t, testbed.ZooKeeper(t, 1))
	guarantees.Check(t, h, &restartHarness{h})
}
