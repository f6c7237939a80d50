package bench

import (
	"testing"

	"example.com/distlock/internal/harness/testbed"
)

// Only the benchmarks start servers here. The tests that need servers are in package workload.
func TestMain(m *testing.M) { testbed.Main(m) }
