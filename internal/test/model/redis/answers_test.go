package redis

import (
	"slices"
	"strings"
	"testing"
)

// answersHold is the promise of docs/deploying/redis-replicas.md#an-old-primary-that-still-answers.
func (d deployment) answersHold() bool {
	switch {
	case d.credulous, d.maxLag == never, d.straggler:
		return false
	case d.reboots:
		return true
	}
	return d.maxLag < d.detection && !d.lateAcks
}

// answerDeployments returns all combinations of the settings and faults that may bear on answers.
func answerDeployments() []deployment {
	ds := []deployment{{clients: []rule{byAck, byAck}, ttl: 2, marks: true}}
	limits := []ticks{0, 1, never}
	ds = vary(ds, 2, func(d *deployment, i int) { d.policy = []policy{{}, {length: 2, extra: 1}}[i] })
	ds = vary(ds, 2, func(d *deployment, i int) { d.replicaAck = i })
	ds = vary(ds, 2, func(d *deployment, i int) { d.detection = ticks(i) })
	ds = vary(ds, len(limits), func(d *deployment, i int) { d.demotion = limits[i] })
	ds = vary(ds, len(limits), func(d *deployment, i int) { d.maxLag = limits[i] })
	ds = vary(ds, 2, func(d *deployment, i int) { d.straggler = i == 1 })
	ds = vary(ds, 2, func(d *deployment, i int) { d.lateAcks = i == 1 })
	ds = vary(ds, 2, func(d *deployment, i int) { d.reboots = i == 1 })
	return vary(ds, 2, func(d *deployment, i int) { d.credulous = i == 1 })
}

// The old primary boots after a failover, with min-replicas-to-write. Only its refusal of writes gives it away.
func TestOldPrimaryReturns(t *testing.T) {
	for answer, wrong := range map[string]func(deployment, *state) bool{
		"somebody else has it": deployment.wrongHeld,
		"not yours":            deployment.wrongNotHeld,
		"no mark":              deployment.wrongNoMark,
	} {
		t.Run(answer, func(t *testing.T) {
			d := deployment{clients: []rule{byAck, byAck}, ttl: 2, policy: chosen(2), demotion: 1, maxLag: 1, reboots: true, marks: true}
			bad := func(s *state) bool { return wrong(d, s) }
			if way, _ := d.explore(bad); way != nil {
				t.Errorf("a client believes a wrong answer:\n%s", strings.Join(way, "\n"))
			}
			d.credulous = true
			way, _ := d.explore(bad)
			t.Logf("with credulous clients:\n%s", strings.Join(way, "\n"))
			if !slices.ContainsFunc(way, func(step string) bool { return strings.Contains(step, "boots") }) {
				t.Error("the old primary has not misled a credulous client")
			}
		})
	}
}
