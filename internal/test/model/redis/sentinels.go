package redis

// A primaryCheck is the rule of redisbackend/internal/conn/primarycheck.go: a reply counts only if all replicas have lately
// followed its server, or a majority of the Sentinels has lately named it.
type primaryCheck struct {
	on       bool
	patience ticks // how long such evidence counts
	news     ticks // a majority of the Sentinels knows of a promotion after at most this long
}

// There are three Sentinels. The one that promotes a replica is the first to name it.
const sentinels, majority = 3, 2

// checkSteps are what Sentinels and clients learn. In the worst case, all clients have the newest evidence for the old
// primary, so the state has it only once. A client that starts later has less.
func (d deployment) checkSteps() []step[state] {
	if !d.check.on {
		return nil
	}
	return []step[state]{
		{"a second Sentinel learns of the promotion", func(s *state) bool { s.informed = majority; return s.promoted }},
		{"the clients hear of the old primary's replicas", d.hearReplicas},
		{"the clients ask the Sentinels", d.askSentinels},
	}
}

func (d deployment) hearReplicas(s *state) bool {
	left := func(r replica) ticks {
		if r.link == closed {
			return 0
		}
		return d.check.patience + 1 - r.lag
	}
	first, second := left(s.replicas[0]), left(s.replicas[1])
	if d.without == everyReplica {
		first, second = max(first, second), max(first, second)
	}
	s.trust = max(s.trust, min(first, second))
	return d.posesAsPrimary(s)
}

func (d deployment) askSentinels(s *state) bool {
	s.trust = d.check.patience + 1
	needed := int8(majority)
	if d.without == allSentinels { // the URL has only the one that learns last
		needed = 1
	}
	return sentinels-s.informed >= needed
}

// trusts reports whether a reply of server counts.
func (d deployment) trusts(s *state, server int) bool {
	switch {
	case !d.check.on:
		return true
	case server == oldPrimary:
		return s.trust > 0
	}
	return s.informed >= majority // the old primary is among its replicas, and silent
}

// newsIsDue reports whether time must stand still until a majority knows of the promotion.
func (d deployment) newsIsDue(s *state) bool {
	return d.check.on && s.promoted && s.informed < majority && s.age >= d.check.news
}
