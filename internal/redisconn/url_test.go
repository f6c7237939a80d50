package redisconn

import (
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

// A time means what it does in go-redis, where 0 and negative ones turn a timeout off.
func TestTimesOfGoRedis(t *testing.T) {
	serverurl.Register(serverurl.Scheme{Name: "times", Port: "1", Params: ServerParams})
	for _, text := range []string{"0", "0s", "-1", "-2", "-2ns", "5", "5000ms", "1.5s", "7us"} {
		want, err := redis.ParseURL("redis://a?read_timeout=" + text)
		expect.NoError(t, err)
		u, err := serverurl.Parse("times://a?read_timeout=" + text)
		expect.NoError(t, err)
		got, err := serverOptions(u, "")
		expect.NoError(t, err)
		if got.ReadTimeout != want.ReadTimeout {
			t.Errorf("%s: %v, want %v", text, got.ReadTimeout, want.ReadTimeout)
		}
	}
}
