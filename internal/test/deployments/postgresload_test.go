//go:build deployments

package deployments

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"example.com/distlock"
	"example.com/distlock/internal/harness/faultproxy"
	"example.com/distlock/pgbackend"
)

var growthNames = flag.Int("names", 0, "how many names TestPostgresGrowth locks")

func (d *postgresDeployment) openKillable(t *testing.T) *killableClient {
	config, err := pgxpool.ParseConfig(d.url(t))
	must(t, err)
	network := faultproxy.NewDialer()
	config.ConnConfig.DialFunc = network.Dial
	c, err := pgbackend.New(config, nil)
	must(t, err)
	t.Cleanup(func() { _, _ = c.Close(), network.Close() })
	return &killableClient{c, network}
}

// postgresTables describes the three tables at one moment.
type postgresTables struct {
	locks, marks, buckets      float64 // MB, with indexes
	rows                       int     // of locks and marks
	expiredLocks, expiredMarks int
	overdue                    time.Duration // since the earliest expiry
	vacuums                    int
}

func (s postgresTables) size() float64 { return s.locks + s.marks + s.buckets }

func (d *postgresDeployment) tables(t *testing.T) (s postgresTables) {
	d.scan(t, `
		SELECT pg_total_relation_size('distlock_locks') / 1e6, pg_total_relation_size('distlock_marks') / 1e6,
			pg_total_relation_size('distlock_buckets') / 1e6,
			count(*), count(*) FILTER (WHERE expires < now() AND lock), count(*) FILTER (WHERE expires < now() AND NOT lock),
			greatest(now() - min(expires), '0'), (SELECT sum(autovacuum_count)::int FROM pg_stat_user_tables)
		FROM (SELECT expires, true AS lock FROM distlock_locks UNION ALL SELECT expires, false FROM distlock_marks) stored`,
		&s.locks, &s.marks, &s.buckets, &s.rows, &s.expiredLocks, &s.expiredMarks, &s.overdue, &s.vacuums)
	return s
}

// detach acquires a lock that nobody will release.
func detach(ctx context.Context, c *distlock.Client, name string, lease time.Duration) error {
	lock, err := c.Lock(ctx, name, distlock.WithFixedLease(lease))
	if err != nil {
		return err
	}
	return lock.Detach()
}

// Four Clients lock up to 1,000 new names a second on a default server, for at least five minutes. One name in ten is
// a job, whose mark expires, and one is a detached lock that runs out. Every 20 s, a Client is killed while it holds 100
// locks, and replaced. At the end, nobody releases anything.
func TestPostgresGrowth(t *testing.T) {
	if *growthNames == 0 {
		t.Skip("make growth runs this test")
	}
	const callers, abandoned, keep, killEvery, sweepEvery = 12, 100, 20 * time.Second, 20, time.Minute
	d := startPostgres(t, postgresSetup{})
	var clients [4]atomic.Pointer[killableClient]
	for i := range clients {
		clients[i].Store(d.openKillable(t))
	}
	must(t, distlock.Do(t.Context(), clients[0].Load().Client, "first", doNothing)) // creates the tables

	var next, locked atomic.Int64
	var calls sync.WaitGroup
	t.Cleanup(calls.Wait)
	began, names := time.Now(), int64(*growthNames)
	interval := max(time.Millisecond, 5*time.Minute/time.Duration(names)) // autovacuum comes only once a minute
	for caller := range callers {
		calls.Go(func() {
			for n := next.Add(1); n <= names && t.Context().Err() == nil; n = next.Add(1) {
				time.Sleep(time.Until(began.Add(time.Duration(n) * interval)))
				c, name := clients[caller%len(clients)].Load().Client, fmt.Sprint("order-", n)
				var ran bool
				switch n % 10 { // only the calls of a killed Client fail
				case 0:
					ran, _ = distlock.Once(t.Context(), c, name, keep, doNothing)
				case 1:
					ran = detach(t.Context(), c, name, keep) == nil
				default:
					ran, _ = distlock.TryDo(t.Context(), c, name, doNothing)
				}
				if ran {
					locked.Add(1)
				}
			}
		})
	}

	const header, line = "%7s %9s %9s %9s %10s %6s %13s %13s %7s\n", "%7.0f %9d %9.2f %9.2f %10.2f %6d %13d %13d %7d\n"
	fmt.Printf(header, "seconds", "names", "locks MB", "marks MB", "buckets MB", "rows", "expired locks", "expired marks", "vacuums")
	show := func(s postgresTables) {
		fmt.Printf(line, time.Since(began).Seconds(), locked.Load(), s.locks, s.marks, s.buckets, s.rows, s.expiredLocks, s.expiredMarks, s.vacuums)
	}
	var sizes []float64
	var most postgresTables
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for second := 1; next.Load() < names; second++ {
		<-tick.C
		if second%killEvery == 0 {
			dead := clients[second/killEvery%len(clients)].Swap(d.openKillable(t))
			for i := range abandoned {
				_, err := dead.Lock(t.Context(), fmt.Sprint("abandoned-", second, "-", i))
				must(t, err)
			}
			must(t, dead.network.Close())
			calls.Go(func() { _ = dead.Close() })
		}
		if second%5 == 0 {
			s := d.tables(t)
			sizes = append(sizes, s.size())
			most.expiredLocks, most.expiredMarks = max(most.expiredLocks, s.expiredLocks), max(most.expiredMarks, s.expiredMarks)
			if most.overdue = max(most.overdue, s.overdue); second%30 == 0 {
				show(s)
			}
		}
	}
	calls.Wait()

	// An idle Client does not sweep.
	var last postgresTables
	emptied := within(defaultTTL+sweepEvery+patience, func() bool {
		<-tick.C
		must(t, detach(t.Context(), clients[0].Load().Client, "last", time.Second/2))
		last = d.tables(t)
		return last.rows == 1
	})
	if show(last); !emptied {
		t.Errorf("%d rows are left, want only the last lock", last.rows)
	}
	if most.overdue > 2*sweepEvery {
		t.Errorf("a row has stayed for %v after its expiry", most.overdue)
	}
	if n := locked.Load(); n < names*99/100 || most.expiredLocks == 0 || most.expiredMarks == 0 {
		t.Errorf("%d names, and at most %d expired locks and %d expired marks, prove nothing", n, most.expiredLocks, most.expiredMarks)
	}
	// Steady growth would add a half.
	early, late := slices.Max(sizes[:len(sizes)*2/3]), slices.Max(sizes[len(sizes)*2/3:])
	fmt.Printf("largest size: %.2f MB in the first two thirds, %.2f MB in the last; longest stay of an expired row: %.0f s\n", early, late, most.overdue.Seconds())
	if late > 1.25*early {
		t.Error("the size has not levelled off")
	}
}

// While a snapshot is open, the server keeps each dead row, and a statement must pass all those of its name.
func TestPostgresOldSnapshot(t *testing.T) {
	if *growthNames == 0 {
		t.Skip("make growth runs this test")
	}
	const ttl, sample = 3 * time.Second, 200
	d := startPostgres(t, postgresSetup{})
	c := d.open(t, distlock.WithTTL(ttl))
	held := make([]*distlock.Lock, 100)
	for i := range held {
		var err error
		held[i], err = c.Lock(t.Context(), fmt.Sprint("held-", i))
		must(t, err)
	}
	// cycle returns the median of the last cycles.
	cycle := func(n int) time.Duration {
		times := make([]time.Duration, max(n, sample))
		for i := range times {
			began := time.Now()
			must(t, distlock.Do(t.Context(), c, "hot", doNothing))
			times[i] = time.Since(began)
		}
		return slices.Sorted(slices.Values(times[len(times)-sample:]))[sample/2]
	}
	usual := cycle(1_000)
	show := func(when string, took time.Duration) {
		fmt.Printf("%-36s %6.2f ms a cycle, %4.1f times the usual; %5.2f MB\n", when, took.Seconds()*1000, float64(took)/float64(usual), d.tables(t).size())
	}
	show("without a snapshot", usual)

	reader := d.admin(t)
	defer reader.Close(context.Background())
	_, err := reader.Exec(t.Context(), "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
	must(t, err)
	opened, step := time.Now(), max(*growthNames/200, sample)
	for n := step; n <= 4*step || time.Since(opened) < 3*ttl; n += step {
		show(fmt.Sprintf("with a snapshot, after %d cycles", n), cycle(step))
	}
	for _, l := range held {
		must(t, l.Err())
	}
	fmt.Printf("%d locks with a TTL of %v were kept for %.0f s under the snapshot\n", len(held), ttl, time.Since(opened).Seconds())
	_, err = reader.Exec(t.Context(), "COMMIT")
	must(t, err)
	show("1000 cycles after its end", cycle(1_000))
}
