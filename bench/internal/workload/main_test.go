package workload

import (
	"context"
	"fmt"
	"os"
	"testing"

	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"example.com/distlock/internal/harness/testbed"
)

// holdCommand is bench.HoldCommand, which this package cannot import.
const holdCommand = "bench-hold"

// TestMain also runs HoldMain, because the crash workload starts this test binary as the
// process that it kills. Outside of tests, cmd/distlock does the same.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == holdCommand {
		if err := HoldMain(context.Background(), os.Args[2:], os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	redis.SetLogger(silent{}) // tests kill servers on purpose
	// While a node is down, a goroutine of the Redis client dials it once a second. Only
	// then does it notice that its pool is closed.
	testbed.Main(m, goleak.IgnoreAnyFunction("github.com/redis/go-redis/v9/internal/pool.(*ConnPool).tryDial"))
}

type silent struct{}

func (silent) Printf(context.Context, string, ...any) {}
