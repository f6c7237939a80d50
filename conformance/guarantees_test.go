package conformance_test

import (
	"testing"

	"example.com/distlock/internal/test/guarantees"
)

func TestGuarantees(t *testing.T) {
	guarantees.Check(t, newMemory(queueing))
}
