package queue_test

import (
	"context"
	"testing"

	"example.com/distlock/internal/test/coretest"
)

func TestMain(m *testing.M) { coretest.Main(m) }

const (
	soon = coretest.Soon
	ttl  = coretest.TTL
)

type env = coretest.Env

var bg = context.Background()
