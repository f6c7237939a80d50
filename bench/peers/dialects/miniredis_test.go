package dialects

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"example.com/distlock"
	"example.com/distlock/internal/test/expect"
	"example.com/distlock/internal/test/tier"
	"example.com/distlock/redisbackend"
	"example.com/distlock/redlockbackend"
)

// These tests use miniredis as people's unit tests do. Its keys then expire only in FastForward.

var (
	must       = expect.NoError
	eventually = expect.Within(patience, 5*time.Millisecond)
)

const patience = 30 * time.Second

func nothing(context.Context, *distlock.Lock) error { return nil }

// backends has the number of servers for each backend.
var backends = map[string]int{"redis": 1, "redlock": 3}

// minis are the servers of one backend.
type minis []*miniredis.Miniredis

func startMinis(t testing.TB, n int) (servers minis) {
	for range n {
		servers = append(servers, miniredis.RunT(t))
	}
	return servers
}

func (servers minis) addrs() (addrs []string) {
	for _, m := range servers {
		addrs = append(addrs, m.Addr())
	}
	return addrs
}

func (servers minis) fastForward(d time.Duration) {
	for _, m := range servers {
		m.FastForward(d)
	}
}

// urlOf returns the URL of Redis for one address, and of Redlock for several. A busy machine must not
// make the nodes seem dead.
func urlOf(addrs []string) string {
	if len(addrs) == 1 {
		return "redis://" + addrs[0]
	}
	return "redlock://" + strings.Join(addrs, ",") + "?node_timeout=5s"
}

// failOnWrite fails a test if a logger writes to it.
type failOnWrite struct{ t *testing.T }

func (w failOnWrite) Write(line []byte) (int, error) {
	w.t.Errorf("the Client has logged: %s", line)
	return len(line), nil
}

// An opener returns a new Client, which must not warn.
type opener func(...distlock.Option) *distlock.Client

// eachBackend runs a test for each backend, with Clients from Open and from New.
func eachBackend(t *testing.T, test func(*testing.T, minis, opener)) {
	for name, nodes := range backends {
		ways := map[string]func(*testing.T, []string, []distlock.Option) (*distlock.Client, error){"Open": byURL, "New": byClients}
		if nodes == 1 {
			ways["ClusterClient"] = byClusterClient
		}
		for how, create := range ways {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				servers := startMinis(t, nodes)
				strict := slog.New(slog.NewTextHandler(failOnWrite{t}, &slog.HandlerOptions{Level: slog.LevelWarn}))
				test(t, servers, func(opts ...distlock.Option) *distlock.Client {
					c, err := create(t, servers.addrs(), append([]distlock.Option{distlock.WithLogger(strict)}, opts...))
					must(t, err)
					t.Cleanup(func() { _ = c.Close() })
					return c
				})
			})
		}
	}
}

func byURL(t *testing.T, addrs []string, opts []distlock.Option) (*distlock.Client, error) {
	return distlock.Open(t.Context(), urlOf(addrs), opts...)
}

// Programs that use a Cluster have a ClusterClient in their tests too.
func byClusterClient(t *testing.T, addrs []string, opts []distlock.Option) (*distlock.Client, error) {
	c := redis.NewClusterClient(&redis.ClusterOptions{Addrs: addrs})
	t.Cleanup(func() { _ = c.Close() })
	return redisbackend.New(c, nil, opts...)
}

// Each miniredis claims all slots, so two Clients could take the same lock on different servers.
func TestClusterClientOnSeveralMiniredis(t *testing.T) {
	t.Parallel()
	client, err := byClusterClient(t, startMinis(t, 2).addrs(), nil)
	must(t, err)
	defer client.Close()
	if _, err := client.TryLock(t.Context(), "a"); err == nil || !strings.Contains(err.Error(), "not in a Redis Cluster") {
		t.Errorf("TryLock: %v, want a refusal of the servers", err)
	}
}

func byClients(t *testing.T, addrs []string, opts []distlock.Option) (*distlock.Client, error) {
	var clients []redis.UniversalClient
	for _, addr := range addrs {
		clients = append(clients, connect(t, addr, ""))
	}
	if len(clients) == 1 {
		return redisbackend.New(clients[0], nil, opts...)
	}
	return redlockbackend.New(clients, &redlockbackend.Options{NodeTimeout: 5 * time.Second}, opts...)
}

var quiet = distlock.WithLogger(slog.New(slog.DiscardHandler))

// TryLock would wait for the grace of a new server on loopback, which is 1.5 s.
func TestMiniredisGrantsAtOnce(t *testing.T) {
	tier.Slow(t)
	eachBackend(t, func(t *testing.T, _ minis, open opener) {
		ctx, cancel := context.WithTimeout(t.Context(), 1400*time.Millisecond)
		defer cancel()
		lock, err := open().TryLock(ctx, "job")
		must(t, err)
		must(t, lock.Unlock())
	})
}

func TestMiniredisWaiters(t *testing.T) {
	eachBackend(t, func(t *testing.T, _ minis, open opener) {
		takeTurns(t, 3, func() (*distlock.Client, error) { return open(), nil })
	})
}

func TestMiniredisLockExpiresInFastForward(t *testing.T) {
	eachBackend(t, func(t *testing.T, servers minis, open opener) {
		ctx, rival := t.Context(), open()
		old, err := open(quiet).Lock(ctx, "job", distlock.WithTTL(time.Hour))
		must(t, err)
		servers.fastForward(59 * time.Minute)
		if _, err := rival.TryLock(ctx, "job"); !errors.Is(err, distlock.ErrHeld) {
			t.Fatalf("TryLock before the expiry: %v, want ErrHeld", err)
		}
		servers.fastForward(2 * time.Minute)
		next, err := rival.Lock(ctx, "job", distlock.WithWait(patience))
		must(t, err)
		if err := old.Renew(ctx); !errors.Is(err, distlock.ErrLost) || next.Token() <= old.Token() {
			t.Errorf("Renew after the expiry: %v, want ErrLost; the token %d follows %d", err, next.Token(), old.Token())
		}
		must(t, next.Unlock())
	})
}

func TestMiniredisOnceAndLists(t *testing.T) {
	eachBackend(t, func(t *testing.T, servers minis, open opener) {
		ctx, c := t.Context(), open()
		once := func(want bool) {
			t.Helper()
			if ran, err := distlock.Once(ctx, c, "job", time.Hour, nothing); ran != want || err != nil {
				t.Fatalf("Once = %t, %v, want %t", ran, err, want)
			}
		}
		once(true)
		once(false)

		held, err := c.Lock(ctx, "held[1]")
		must(t, err)
		var names []string
		for lock, err := range c.Locks(ctx, "held[") {
			must(t, err)
			names = append(names, lock.Name)
		}
		for mark, err := range c.Marks(ctx, "") {
			must(t, err)
			names = append(names, mark.Name)
		}
		if want := []string{"held[1]", "job"}; !slices.Equal(names, want) {
			t.Errorf("the lists have %q, want %q", names, want)
		}
		must(t, held.Unlock())

		servers.fastForward(2 * time.Hour)
		once(true)
	})
}

func TestMiniredisLead(t *testing.T) {
	eachBackend(t, func(t *testing.T, _ minis, open opener) {
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		var replicas sync.WaitGroup
		defer replicas.Wait()
		defer cancel()
		leaders := make(chan context.CancelFunc, 2)
		for range cap(leaders) {
			c := open()
			ctx, resign := context.WithCancel(ctx)
			replicas.Go(func() {
				_ = distlock.Lead(ctx, c, "leader", func(ctx context.Context, _ *distlock.Lock) error {
					leaders <- resign
					<-ctx.Done()
					return nil
				})
			})
		}
		for range cap(leaders) {
			select {
			case resign := <-leaders:
				resign()
			case <-ctx.Done():
				t.Fatal("a replica has not become the leader")
			}
		}
	})
}

// The scripts have the sharers' expiries by TIME, which FastForward does not change.
func TestMiniredisSharersExpireInFastForward(t *testing.T) {
	t.Parallel()
	ctx, m := t.Context(), miniredis.RunT(t)
	c := openURL(t, "redis://"+m.Addr(), quiet)
	enter := func(ttl time.Duration, want error) {
		t.Helper()
		if _, err := c.TryLock(ctx, "pool", distlock.WithLimit(2), distlock.WithTTL(ttl)); !errors.Is(err, want) {
			t.Fatalf("TryLock: %v, want %v", err, want)
		}
	}
	enter(time.Hour, nil)
	enter(3*time.Hour, nil)
	enter(time.Hour, distlock.ErrHeld)
	m.FastForward(2 * time.Hour)
	enter(time.Hour, nil)
	enter(time.Hour, distlock.ErrHeld)
}

// After a new connection, a holder's Client asks for INFO replication, which miniredis does not have. It
// must not keep asking.
func TestMiniredisHolderComesToRest(t *testing.T) {
	t.Parallel()
	ctx, m := t.Context(), miniredis.RunT(t)
	r := connect(t, m.Addr(), "")
	c, err := redisbackend.New(r, nil, quiet)
	must(t, err)
	defer c.Close()
	_, err = c.Lock(ctx, "job", distlock.WithTTL(time.Hour))
	must(t, err)
	for range 2 { // the second one is new
		conn := r.Conn()
		defer conn.Close()
		must(t, conn.Ping(ctx).Err())
	}
	count, since := 0, time.Now()
	eventually(t, "the Client sends nothing for a second", func() bool {
		if now := m.CommandCount(); now != count {
			count, since = now, time.Now()
		}
		return time.Since(since) > time.Second
	})
}

// A unit test may use the options of production.
func TestMiniredisIgnoresChosenQuarantine(t *testing.T) {
	t.Parallel()
	c := openURL(t, "redis://"+miniredis.RunT(t).Addr()+"?quarantine=1m")
	_, err := c.TryLock(t.Context(), "job")
	must(t, err)
}

func openURL(t testing.TB, url string, opts ...distlock.Option) *distlock.Client {
	t.Helper()
	c, err := distlock.Open(t.Context(), url, opts...)
	must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}
