package workload

import (
	"runtime"
	"testing"

	"example.com/distlock/bench/internal/results"
	"example.com/distlock/internal/serverurl"
)

func TestConnectionsOfPlainRecipes(t *testing.T) {
	cfg := Config{Workloads: []string{"many", "callers"}}
	need := connections(cfg, plainPool("redis", new(serverurl.URL)))
	if least := min(results.ManyContenders, 10*runtime.GOMAXPROCS(0)); need["many"] < least || need["callers"] < least {
		t.Errorf("Redis: %v, want at least %d each", need, least)
	}
	if need := connections(cfg, plainPool("postgres", nil)); need["callers"] > perClient {
		t.Errorf("PostgreSQL: %v, want one Client's pool", need)
	}
}
