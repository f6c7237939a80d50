package etcdbackend

import (
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/guarantees"
)

func TestGuarantees(t *testing.T) {
	h := newHarness(t, testbed.Etcd(t, 1))
	guarantees.Check(t, h, &restartHarness{harness: h}, &authHarness{})
}
