//go:build deployments && linux

package deployments

import (
	"slices"
	"testing"

	"example.com/distlock/internal/harness/testbed"
	"example.com/distlock/internal/test/torture"
)

// postgresLane has all faults of the servers, since each needs to know the primary.
const postgresLane = "servers"

func (d *postgresDeployment) target(t *testing.T) torture.Target {
	d.turnQuarantineOff()
	target := d.plainTarget(t)
	if d.standby != nil {
		target.Faults = append(target.Faults, slices.Repeat(d.promotions(), 3)...) // three quarters of the lane
	}
	return target
}

// plainTarget has no promotions.
func (d *postgresDeployment) plainTarget(t *testing.T) torture.Target {
	_, err := timeLock(t.Context(), d.open(t), "first") // creates the tables
	must(t, err)
	target := torture.Target{
		URL: d.url(t), Servers: testbed.Addrs(d.entrances), TTL: tortureTTL, Age: d.ageBuckets, Leftovers: d.leftovers,
		Faults: []torture.Fault{
			{Kind: "server killed", Lane: postgresLane, Activity: torture.Always, Cause: func(s *torture.Step) { restartServer(s, d.primary, true) }},
			{Kind: "server shut down", Lane: postgresLane, Cause: func(s *torture.Step) {
				d.primary.Stop(s.T)
				restartServer(s, d.primary, true)
			}},
			freezeServers("server frozen", postgresLane, func(*torture.Step) []*testbed.Server { return []*testbed.Server{d.primary} }),
			{Kind: "connections terminated", Lane: postgresLane, Cause: func(s *torture.Step) { s.Describe("%d", d.terminate(s.T)) }},
		},
	}
	if d.bouncer != nil {
		target.Recovery = serverLoginRetry
		target.Faults = append(target.Faults,
			freezeServers("PgBouncer frozen", "PgBouncer", func(*torture.Step) []*testbed.Server { return d.entrances }),
			torture.Fault{Kind: "PgBouncer killed", Lane: "PgBouncer", Cause: func(s *torture.Step) { restartServer(s, d.bouncer, true) }})
	}
	return target
}

// A laggingDeployment has an asynchronous standby, so only the quarantine keeps its locks exclusive.
type laggingDeployment struct{ *postgresDeployment }

func laggingPostgres(t *testing.T, opts ...testbed.Option) deployment {
	d := startPostgres(t, postgresSetup{standby: true}, opts...)
	d.quarantine = tortureTTL.String() // the old primary is killed, so the pause needs no time for it
	return laggingDeployment{d}
}

func (d laggingDeployment) target(t *testing.T) torture.Target {
	target := d.plainTarget(t)
	d.waitCaughtUp(t)
	target.Age, target.Recovery = nil, tortureTTL // tokens need the clock after lost commits
	target.Faults = favor(torture.Fault{Kind: "lagging standby promoted", Lane: postgresLane, Cause: func(s *torture.Step) {
		s.Describe("%s", d.primary.Addr())
		s.Voids(torture.Data)
		d.standby.Link().Cut()
		s.Wait()
		d.primary.Kill(s.T)
		d.promote(s.T)
		d.standby.Follow(s.T, d.primary)
	}}, target.Faults)
	return target
}

// promotions returns the faults after which the two servers have changed roles.
func (d *postgresDeployment) promotions() []torture.Fault {
	promotion := func(kind string, cause func(*torture.Step)) torture.Fault {
		return torture.Fault{Kind: kind, Lane: postgresLane, Cause: func(s *torture.Step) {
			s.Describe("%s", d.primary.Addr())
			cause(s)
			d.heal(s.T)
		}}
	}
	return []torture.Fault{
		promotion("primary killed", func(s *torture.Step) {
			d.primary.Kill(s.T)
			d.promote(s.T)
			s.Wait()
		}),
		promotion("primary frozen and replaced", func(s *torture.Step) {
			d.primary.Pause(s.T)
			d.promote(s.T)
			s.Wait()
		}),
		// The server reports these commits as successful, but the standby never gets them.
		promotion("commits canceled, primary killed", func(s *torture.Step) {
			d.standby.Link().Cut()
			within(min(s.Length, tortureTTL/2), func() bool {
				d.exec(s.T, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
				return false
			})
			d.primary.Kill(s.T)
			d.promote(s.T)
		}),
		// The former primary can confirm no commit, but it answers from old data.
		promotion("two primaries", func(s *torture.Step) {
			s.Voids(torture.Data)
			d.promote(s.T)
			s.Wait()
		}),
	}
}

// ageBuckets sets all counters years ahead of the clock, which would otherwise hide the loss of a number.
func (d *postgresDeployment) ageBuckets(t *testing.T, _ string) string {
	d.exec(t, `
		INSERT INTO distlock_buckets AS b (bucket, number)
		SELECT generate_series(0, 1023), extract(epoch FROM now() + interval '10 years') * 100000
		ON CONFLICT (bucket) DO UPDATE SET number = excluded.number WHERE b.number < extract(epoch FROM now() + interval '1 year') * 100000`)
	return "of all buckets"
}

// leftovers ignores expired rows, which stay until a client sweeps.
func (d *postgresDeployment) leftovers(t *testing.T) (left []string) {
	d.scan(t, "SELECT ARRAY(SELECT encode(name, 'escape') FROM distlock_locks WHERE expires > now())", &left)
	return left
}
