package redisconn

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/serverurl"
	"example.com/distlock/internal/test/expect"
)

func init() {
	serverurl.Register(serverurl.Scheme{Name: "redis+sentinel", Port: "26379", Params: SentinelParams})
}

// Clients get the password first, and the Sentinels demand it later.
func TestSentinelPasswordFileWithoutUser(t *testing.T) {
	t.Parallel()
	set := testbed.RedisSentinel(t)
	addrs, file := testbed.Addrs(set.Sentinels()), filepath.Join(t.TempDir(), "password")
	expect.NoError(t, os.WriteFile(file, []byte("secret"), 0o600))
	u, err := serverurl.Parse("redis+sentinel://" + strings.Join(addrs, ",") + "/" + set.MasterName() + "?sentinel_password_file=" + file)
	expect.NoError(t, err)
	for _, rule := range []string{"nopass", ">secret"} {
		for _, addr := range addrs {
			sentinel := redis.NewClient(&redis.Options{Addr: addr})
			expect.NoError(t, sentinel.ACLSetUser(t.Context(), "default", rule).Err())
			sentinel.Close()
		}
		c, _, err := NewSentinelClient(u)
		expect.NoError(t, err)
		expect.Within(30*time.Second, 10*time.Millisecond)(t, "PING succeeds with the rule "+rule, func() bool {
			return c.Ping(t.Context()).Err() == nil // the Sentinels have short timeouts
		})
		c.Close()
	}
}
