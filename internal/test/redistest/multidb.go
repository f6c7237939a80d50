package redistest

import (
	"errors"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
)

// MultiDBClientIsRefused checks that newClient refuses a MultiDBClient, even if another type hides it.
func MultiDBClientIsRefused(t *testing.T, newClient func(redis.UniversalClient) (*distlock.Client, error)) {
	multi, err := redis.NewMultiDBClient(t.Context(), &redis.MultiDBOptions{
		Clients: []redis.MultiDBClientConfig{{Options: &redis.Options{Addr: testbed.Redis(t).Addr()}}},
	})
	expect.NoError(t, err)
	defer multi.Close()
	pipeliner, err := multi.AutoPipeline()
	expect.NoError(t, err)
	type wrapper struct{ redis.UniversalClient }
	for _, hidden := range []redis.UniversalClient{multi, wrapper{multi}, pipeliner, (*redis.MultiDBClient)(nil)} {
		c, err := newClient(hidden)
		if err == nil {
			_ = c.Close()
		}
		if !errors.Is(err, distlock.ErrInvalid) || !strings.Contains(err.Error(), "MultiDBClient") || !strings.Contains(err.Error(), "to keep the present locks") {
			t.Errorf("%T: the error is %v, want one that names the MultiDBClient and says what to do", hidden, err)
		}
	}
}
