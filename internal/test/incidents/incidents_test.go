//go:build deployments && linux

package incidents

import (
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"example.com/distlock"
	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/expect"
	_ "example.com/distlock/redisbackend"
)

const root = "../../.."

var (
	must       = expect.NoError
	eventually = expect.Within(time.Minute, 50*time.Millisecond)
)

func TestMain(m *testing.M) { testbed.Main(m) }

func TestIncidents(t *testing.T) {
	program := buildService(t)
	var all sync.WaitGroup // the incidents mostly wait, and t.Parallel would run only one for each core
	for name, stage := range map[string]func(*testing.T, *fleet){
		"none":                    healthy,
		"one order hangs":         oneOrderHangs,
		"everybody waits":         everybodyWaits,
		"lock is taken away":      lockIsTakenAway,
		"lock server is down":     lockServerIsDown,
		"job fails":               jobFails,
		"job hangs":               jobHangs,
		"leader hangs":            leaderHangs,
		"backend is swapped":      backendIsSwapped,
		"paused in a transaction": pausedInTransaction,
	} {
		all.Go(func() { t.Run(name, func(t *testing.T) { stage(t, newFleet(t, program)) }) })
	}
	all.Wait()
}

// healthy has busy orders, callers that hang up, a deploy, and a leader that keeps its lock for longer than any rule's time.
func healthy(t *testing.T, f *fleet) {
	leader := f.replica()
	leader.awaitLog("committed")
	old := f.replica()
	f.usualTraffic(leader, old)
	f.prometheus.awaitSeries(fmt.Sprintf(`distlock_hold_active{instance=%q} offset 2m`, old.addr))
	f.usualTraffic(f.replica())
	old.terminate()

	f.prometheus.awaitSeries(fmt.Sprintf(`distlock_hold_age_seconds_count{instance=%q} offset 11m30s`, leader.addr))
	f.prometheus.awaitAlerts()
	outcomes := f.prometheus.values("distlock_outcome", `distlock_wait_duration_seconds_count{distlock_group="order"}`)
	if !slices.Contains(outcomes, "acquired") || !slices.Contains(outcomes, "held") || !strings.Contains(leader.log(), "context canceled") {
		t.Errorf("the calls had the outcomes %v; want acquired and held, and hang-ups in the log", outcomes)
	}
}

// In oneOrderHangs, callers give up after a second, and the other orders work.
func oneOrderHangs(t *testing.T, f *fleet) {
	holder, other := f.hangingReplica(), f.replica()
	f.usualTraffic(holder, other)
	f.keepCalling(10*time.Second, func() { other.pay(hangingOrder, time.Minute) })
	other.awaitLog(fmt.Sprint("order is busy order=", hangingOrder))
	f.prometheus.awaitAlerts("DistlockLockHeldTooLong")
	if named := f.prometheus.values("instance", `ALERTS{alertstate="firing"}`); !slices.Equal(named, []string{holder.addr}) {
		t.Errorf("the alert names %v, want the holder %s", named, holder.addr)
	}
}

// everybodyWaits runs on etcd, where a session renews all locks together.
func everybodyWaits(_ *testing.T, f *fleet) {
	f.useEtcd()
	f.hangingReplica()
	other := f.replica()
	f.keepCalling(200*time.Millisecond, func() { other.pay(hangingOrder, time.Minute) })
	f.prometheus.awaitAlerts("DistlockLockStuck", "DistlockLockHeldTooLong")
}

func lockIsTakenAway(t *testing.T, f *fleet) {
	holder := f.hangingReplica()
	operator, err := distlock.Open(t.Context(), f.server)
	must(t, err)
	defer operator.Close()
	name := fmt.Sprint("order/", hangingOrder)
	info, err := operator.Inspect(t.Context(), name)
	must(t, err)
	must(t, operator.ForceUnlock(t.Context(), name, info.Token))
	f.prometheus.awaitAlerts("DistlockLockLost", "DistlockWorkWithoutLock")
	holder.awaitFailedLiveness()

	must(t, holder.Process.Kill())
	f.prometheus.awaitSeries(`up offset 30s == 0`)
	if firing := f.prometheus.values("alertname", "ALERTS"); !slices.Contains(firing, "DistlockLockLost") {
		t.Errorf("the alert for the loss has ended with its process; there are %v", firing)
	}
}

func lockServerIsDown(t *testing.T, f *fleet) {
	p := f.replica()
	p.awaitLog("committed")
	p.awaitLog("distlock: done")
	f.redis.Kill(t)
	f.prometheus.awaitAlerts("DistlockLockLost", "DistlockRequestsFail", "DistlockJobNotDone")
	f.redis.Restart(t, true)
	f.prometheus.awaitSeries(`absent(ALERTS{alertname=~"DistlockRequestsFail|DistlockJobNotDone"})`)
}

func jobFails(_ *testing.T, f *fleet) {
	f.replica("FAULT=report fails")
	f.prometheus.awaitAlerts("DistlockPeriodSkipped", "DistlockWorkFails", "DistlockJobNotDone")
}

func jobHangs(_ *testing.T, f *fleet) {
	hung := f.replica("FAULT=report hangs")
	hung.awaitLog("hanging")
	f.replica().awaitLog("distlock: done")
	hung.awaitFailedLiveness()
	f.prometheus.awaitAlerts("DistlockLockLost", "DistlockWorkWithoutLock", "DistlockPeriodSkipped")
}

func leaderHangs(_ *testing.T, f *fleet) {
	hung := f.replica("FAULT=batch hangs")
	hung.awaitLog("hanging")
	f.replica().awaitLog("committed batch=3")
	hung.awaitFailedLiveness()
	f.prometheus.awaitAlerts("DistlockLockLost", "DistlockWorkWithoutLock")
}

// backendIsSwapped moves to the smaller tokens of etcd, at first without a new generation, and back to Redis's larger ones.
func backendIsSwapped(t *testing.T, f *fleet) {
	works := func(generation int) {
		p := f.replica(fmt.Sprint("FENCE_GENERATION=", generation))
		p.payUntilLog(7, "charging order=7")
		p.awaitLog("committed")
		p.terminate()
	}
	works(0)

	redis := f.server
	f.useEtcd()
	p := f.replica()
	if status := p.payUntilLog(7, `ERROR .*FENCE_GENERATION.*order/7.*our token \d+, latest token \d+`); status != http.StatusServiceUnavailable {
		t.Errorf("with a smaller token, the answer is %d", status)
	}
	f.prometheus.awaitAlerts("DistlockWorkFails")
	p.terminate()
	works(1)

	f.server = redis
	works(2)
}

// pausedInTransaction goes through PgBouncer, where a setting of the session would not last.
func pausedInTransaction(t *testing.T, f *fleet) {
	page, err := os.ReadFile(root + "/docs/deploying/troubleshooting.md")
	must(t, err)
	blockers := regexp.MustCompile(`SELECT pid[^;]*pg_blocking_pids[^;]*`).FindString(string(page))
	operator, err := pgx.Connect(t.Context(), f.database)
	must(t, err)
	defer operator.Close(t.Context())

	f.database = testbed.PgBouncer(t, f.postgres).PostgresURL()
	f.server += "?ttl=3s" // the next leader arrives before PostgreSQL ends the transaction
	paused := f.replica("FAULT=pause in a transaction")
	paused.awaitLog("committed")
	next := f.replica()
	paused.awaitLog("pausing")
	eventually(t, "the manual's query finds the paused replica", func() bool {
		found, err := operator.Exec(t.Context(), blockers+` AND state = 'idle in transaction'`)
		must(t, err)
		return found.RowsAffected() == 1
	})
	next.awaitLog("committed batch=3")

	must(t, paused.Process.Signal(syscall.SIGCONT))
	paused.awaitLog("distlock: lost")
	if paused.terminate(); strings.Contains(paused.log(), "batch=3") {
		t.Error("the paused replica has committed its batch too")
	}
}
