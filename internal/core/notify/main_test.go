package notify_test

import (
	"context"
	"testing"

	"example.com/distlock/internal/test/coretest"
)

func TestMain(m *testing.M) { coretest.Main(m) }

const (
	margin = coretest.Margin
	soon   = coretest.Soon
	ttl    = coretest.TTL
)

type (
	env  = coretest.Env
	kind = coretest.Kind
)

var bg = context.Background()
