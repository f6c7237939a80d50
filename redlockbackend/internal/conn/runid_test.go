package conn

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/redisconn"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/redistest"
)

// errorReply is an error that a server has sent.
type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

// Two calls are sent together. The server does not know the script of the second, which so needs another pipeline.
func TestRunIDsOfPipelines(t *testing.T) {
	script := redisconn.NewScript("return 1")
	calls := []redisconn.Call{{Script: script, Keys: []string{"known"}}, {Script: script, Keys: []string{"unknown"}}}
	for _, c := range []struct {
		name    string
		single  bool
		wrapped bool
		servers [2]string // that the pipelines reach; "busy" runs only the calls
		runIDs  []string
		err     error
	}{
		{name: "one server", single: true, servers: [2]string{"a", "a"}, runIDs: []string{"a", "a"}},
		{name: "two servers", single: true, servers: [2]string{"a", "b"}, err: errServerChanged},
		{name: "no first proof", single: true, servers: [2]string{"busy", "a"}, err: redisconn.ErrUnexpected},
		{name: "no second proof", single: true, servers: [2]string{"a", "busy"}, err: redisconn.ErrUnexpected},
		{name: "a proxy", servers: [2]string{"a", "b"}, runIDs: []string{"a", "b"}},
		{name: "another kind of client", single: true, wrapped: true, servers: [2]string{"a", "b"}, runIDs: []string{"a", "b"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			client, servers := redis.NewClient(&redis.Options{Addr: neverDialed}), c.servers[:]
			defer client.Close()
			client.AddHook(redistest.Hook{Pipeline: func(_ context.Context, cmds []redis.Cmder, _ func() error) error {
				for _, cmd := range cmds {
					switch cmd, text := cmd.(*redis.Cmd), cmd.Args()[1]; {
					case cmd.Name() == "evalsha" && cmd.Args()[3] == "unknown":
						cmd.SetErr(redis.ErrNoScript)
					case text == script.Hash(), text == script.Source:
						cmd.SetVal(int64(1))
					case servers[0] == "busy":
						cmd.SetErr(errorReply("BUSY Redis is busy running a script"))
					default:
						cmd.SetVal([]any{int64(1), servers[0]})
					}
				}
				servers = servers[1:]
				return nil
			}})
			probe := func(context.Context, *Node) (Server, error) { return Server{RunID: "a", Single: c.single}, nil }
			clients := []redis.UniversalClient{client}
			if c.wrapped {
				clients[0] = struct{ *redis.Client }{client}
			}
			n := New(clients, Config{Probe: probe}).Nodes[0]
			expect.NoError(t, n.Check(t.Context()))

			var runIDs []string
			for _, r := range n.runSigned(t.Context(), calls) {
				if r.Value == int64(1) {
					runIDs = append(runIDs, r.runID)
				}
				if !errors.Is(r.Err, c.err) {
					t.Errorf("error %v, want %v", r.Err, c.err)
				}
			}
			if !slices.Equal(runIDs, c.runIDs) {
				t.Errorf("replies from %q, want %q", runIDs, c.runIDs)
			}
		})
	}
}
