package redisnode

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestAudit(t *testing.T) {
	t.Parallel()
	at := func(low, high time.Duration) *Server { return &Server{clock: &clockReading{low, high}} }
	for want, servers := range map[string][]*Server{
		"version ok [] Valkey 8.1.1": {{info: info{"redis_version": "7.2.4", "valkey_version": "8.1.1"}}},
		"version failure":            {{info: info{"redis_version": "6.0.9"}}},
		"eviction note":              {{info: info{"maxmemory_policy": "allkeys-lru", "maxmemory": "0"}}},
		"memory warning":             {{info: info{"maxmemory_policy": "noeviction", "maxmemory": "100", "used_memory": "91"}}},
		"persistence unknown":        {{config: map[string]string{"appendfsync": "always"}}},
		"persistence warning":        {{info: info{"aof_enabled": "1"}, config: map[string]string{"appendfsync": "always", "no-appendfsync-on-rewrite": "yes"}}},
		"clocks warning":             {at(0, 0), at(2*time.Second, 2*time.Second)},
		"clocks ok":                  {at(0, 0), at(0, 3*time.Second)}, // a slow reply
		"clocks unknown":             {at(0, 0), {}},
	} {
		if got := fmt.Sprint(Audit(servers, 0, time.Minute)); !strings.Contains(got, want) {
			t.Errorf("no %q in %s", want, got)
		}
	}
}
