//go:build deployments

package deployments

import (
	"net"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) {
	logging.Disable() // go-redis would log each connection that a failover breaks
	net.DefaultResolver = testResolver
	// The client of redis.NewFailoverClusterClient does not close its connection to the Sentinels.
	const goRedis = "github.com/redis/go-redis/v9."
	testbed.Main(m, goleak.IgnoreAnyFunction(goRedis+"(*sentinelFailover).listen"),
		goleak.IgnoreAnyFunction(goRedis+"(*channel).initMsgChan.func1"), goleak.IgnoreAnyFunction(goRedis+"(*channel).initHealthCheck.func1"))
}

var must = expect.NoError

// patience limits each wait. It is longer than the default TTL, so that a test can tell a client
// that needs a TTL from one that never recovers.
const patience = 45 * time.Second

// within reports whether done returns true before the limit is over.
func within(limit time.Duration, done func() bool) bool {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(limit); !done(); <-tick.C {
		if time.Now().After(deadline) {
			return false
		}
	}
	return true
}

func eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !within(patience, done) {
		t.Fatalf("not within %v: %s", patience, what)
	}
}

// eachRow runs a subtest for each row, n at a time. It returns when all have ended, so that the
// load of one test does not distort the times that another one measures.
func eachRow(t *testing.T, n int, test func(*testing.T, row)) {
	running := make(chan struct{}, n)
	var wg sync.WaitGroup
	for _, r := range rows {
		running <- struct{}{}
		wg.Go(func() {
			defer func() { <-running }()
			t.Run(r.name, func(t *testing.T) { test(t, r) })
		})
	}
	wg.Wait()
}
