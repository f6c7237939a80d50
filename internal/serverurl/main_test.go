package serverurl_test

import (
	"testing"

	"go.uber.org/goleak"

	"example.com/distlock/internal/serverurl"
	_ "example.com/distlock/membackend"
	_ "example.com/distlock/redisbackend"
	_ "example.com/distlock/redlockbackend"
)

func TestMain(m *testing.M) {
	// Importing these backends would put their clients into the go.sum of every program.
	serverurl.Register(serverurl.Scheme{Name: "etcd", Port: "2379"})
	serverurl.Register(serverurl.Scheme{Name: "zookeeper", Port: "2181", Params: []string{"acl"}})
	goleak.VerifyTestMain(m)
}
