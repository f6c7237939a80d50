package repeat_test

import (
	"context"
	"runtime"
	"testing"

	"example.com/distlock/internal/test/coretest"
	"example.com/distlock/internal/test/expect"
)

func TestMain(m *testing.M) {
	if expect.RaceEnabled() {
		runtime.GOMAXPROCS(1) // replicas take turns, so a second thread mostly spins; races are found all the same
	}
	coretest.Main(m)
}

const (
	soon = coretest.Soon
	ttl  = coretest.TTL
)

type (
	env  = coretest.Env
	kind = coretest.Kind
)

var bg = context.Background()
