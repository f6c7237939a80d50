package redlock

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
)

const (
	modelNodes    = 3
	modelQuorum   = modelNodes/2 + 1
	modelAttempts = 3 // at most; model.attempts can be smaller
)

// A model is one configuration of the algorithm and of its surroundings.
type model struct {
	attempts int
	bug      modelBug

	// Constants of the algorithm. Both are 2 s in the real scripts.
	maxBehind int // a node's counter is at least the node's clock - maxBehind
	maxAhead  int // a first proposal may be ahead of the node's clock by maxAhead

	// What can go wrong.
	clockErrors [modelNodes]int8 // difference between each node's clock and the time
	maxLosses   uint8            // how often a node may lose its data
	lossDelay   int              // minimum time between a node's last vote and the loss of its data

	// Limits without which the number of states would be infinite.
	maxTime          uint8
	maxFirstProposal uint8
	maxNumber        uint8 // no second round starts with a larger number
}

// models returns the configurations that are tested, by name.
//
// If no node loses its data, numbers stay in order whatever the clocks show. If a node loses
// its data, its clock must by then be at least maxBehind ahead of every number that the node
// has voted for. At the time of the vote, such a number can be ahead of the node's clock by
// maxAhead, plus the difference between the nodes' clocks, plus 1 for the second round of each
// attempt. So lossDelay is maxBehind plus the sum of these three.
func models() map[string]model {
	return map[string]model{
		"no loss":                {attempts: 2, maxFirstProposal: 3, maxTime: 0, maxBehind: 1, maxAhead: 1, maxNumber: 6},
		"no loss, time passes":   {attempts: 2, maxFirstProposal: 2, maxTime: 2, maxBehind: 1, maxAhead: 1, maxNumber: 6},
		"no loss, wrong clock":   {attempts: 2, maxFirstProposal: 2, maxTime: 1, maxBehind: 1, maxAhead: 1, maxNumber: 8, clockErrors: [modelNodes]int8{0, 0, 3}},
		"data loss":              {attempts: 2, maxFirstProposal: 3, maxTime: 5, maxLosses: 1, maxBehind: 0, maxAhead: 0, lossDelay: 2, maxNumber: 9},
		"data loss, wrong clock": {attempts: 2, maxFirstProposal: 4, maxTime: 6, maxLosses: 1, maxBehind: 1, maxAhead: 1, lossDelay: 5, maxNumber: 12, clockErrors: [modelNodes]int8{0, 0, 1}},
		"three attempts":         {attempts: 3, maxFirstProposal: 4, maxTime: 6, maxLosses: 1, maxBehind: 1, maxAhead: 1, lossDelay: 5, maxNumber: 12},
	}
}

// A modelBug is a mistake in the algorithm that the check must find.
type modelBug int

const (
	noBug                   modelBug = iota
	secondRoundIgnoresOwner          // a node votes in the second round for an attempt that does not have the lock there
	equalNumberAccepted              // a node accepts a number that equals its counter
	largestCounterWins               // each node increments its counter, and the largest reply is the number
	grantCountsAsAccepted            // an attempt succeeds without a majority that has accepted its number
	noMinimum                        // a node's counter can be behind its clock by more than maxBehind
	noMaximum                        // a node accepts first proposals that are far ahead of its clock
	earlyDataLoss                    // a node loses its data right after a vote
	maximumInSecondRound             // a node refuses second proposals that are far ahead of its clock
	minimumNotReported               // a node reports its stored counter, although the minimum is larger
	minimumInSecondRound             // a node compares second proposals with the minimum, too
)

// A modelState contains no pointers, so that it can be the key of a map.
type modelState struct {
	time     uint8
	losses   uint8 // how often a node has lost its data
	nodes    [modelNodes]modelNode
	attempts [modelAttempts]modelAttempt
}

type modelNode struct {
	clockError   int8
	holder       int8 // the attempt that has the lock on this node, or nobody
	counter      uint8
	lastVote     uint8                     // time at which the node last accepted a number
	granted      attemptSet                // attempts that have ever got the lock on this node
	grantedAfter [modelAttempts]attemptSet // by attempt: the attempts whose first grant came later
	exchanges    [modelAttempts]exchange   // messages between this node and each attempt
}

const nobody = -1

type modelAttempt struct {
	phase    uint8      // idle, firstRound, secondRound or succeeded
	proposal uint8      // the number proposed in the current round
	number   uint8      // the fencing number, once the attempt has succeeded
	earlier  attemptSet // attempts that had succeeded before this one started
}

const (
	idle = iota
	firstRound
	secondRound
	succeeded
)

// An attemptSet is a set of attempts, with one bit for each.
type attemptSet uint8

func (s attemptSet) has(attempt int) bool { return s&(1<<attempt) != 0 }
func (s *attemptSet) add(attempt int)     { *s |= 1 << attempt }

// An exchange is what one attempt and one node have sent to each other.
type exchange struct {
	first, second uint8 // state of each round's messages, from notSent to finished
	counter       uint8 // the node's counter according to its reply in the first round
	votes         uint8 // what the attempt knows from the replies: hasGranted, hasAccepted, hasCounted
}

const (
	notSent       = iota
	requestSent   // the node has not received the request yet
	replyAccepted // the reply is in the network: lock granted, number accepted
	replyGranted  // the reply is in the network: lock granted, number not accepted
	finished      // the reply has arrived, or does not matter
)

const (
	hasGranted  = 1 << iota // the node has granted the lock
	hasAccepted             // the node has accepted the number of the current round
	hasCounted              // the attempt has succeeded with the vote of this node
)

// countVotes returns how many nodes have given the attempt this vote.
func (s *modelState) countVotes(attempt int, vote uint8) (n int) {
	for i := range s.nodes {
		if s.nodes[i].exchanges[attempt].votes&vote != 0 {
			n++
		}
	}
	return n
}

// countSucceeded returns how many attempts have succeeded.
func (s *modelState) countSucceeded() (n int) {
	for _, a := range s.attempts {
		if a.phase == succeeded {
			n++
		}
	}
	return n
}

// grant gives an attempt the lock on this node.
func (n *modelNode) grant(attempt int) {
	n.holder = int8(attempt)
	if n.granted.has(attempt) {
		return
	}
	for earlier := range modelAttempts {
		if n.granted.has(earlier) {
			n.grantedAfter[earlier].add(attempt)
		}
	}
	n.granted.add(attempt)
}

// clock returns what the node's clock shows.
func (n *modelNode) clock(s *modelState) int { return int(s.time) + int(n.clockError) }

// counter returns the node's counter for the first round: the largest number that it has
// accepted, but at least its clock - maxBehind.
func (m *model) counter(s *modelState, n *modelNode) uint8 {
	c := int(n.counter)
	if m.bug != noMinimum {
		c = max(c, n.clock(s)-m.maxBehind)
	}
	return uint8(c)
}

// reportedCounter returns the counter that the node sends to the client.
func (m *model) reportedCounter(s *modelState, n *modelNode) uint8 {
	if m.bug == minimumNotReported {
		return n.counter
	}
	return m.counter(s, n)
}

// accept reports whether the node accepts the number in this round, and stores it if so.
func (m *model) accept(s *modelState, n *modelNode, number uint8, round int) bool {
	counter := m.counter(s, n)
	if round == secondRound && m.bug != minimumInSecondRound {
		counter = n.counter
	}
	if number < counter || number == counter && m.bug != equalNumberAccepted {
		return false
	}
	limited := round == firstRound && m.bug != noMaximum || round == secondRound && m.bug == maximumInSecondRound
	if limited && int(number) > n.clock(s)+m.maxAhead && number != counter+1 {
		return false
	}
	n.counter, n.lastVote = number, s.time
	return true
}

// secondProposal returns the number that an attempt proposes in the second round; see
// ballot.nextNumber.
func (m *model) secondProposal(s *modelState, attempt int) (number uint8) {
	var counters []uint8
	for i := range s.nodes {
		if e := &s.nodes[i].exchanges[attempt]; e.votes&hasGranted != 0 {
			counters = append(counters, e.counter)
		}
	}
	slices.Sort(counters)
	for _, c := range counters {
		if int(c) <= int(counters[modelQuorum-1])+m.maxAhead || m.bug == largestCounterWins {
			number = c + 1
		}
	}
	return number
}

// successors calls emit with each state that can follow s. violation says which rule the
// state breaks. It is empty if the state is correct.
func (m *model) successors(s *modelState, emit func(next modelState, violation string)) {
	if s.time < m.maxTime {
		next := *s
		next.time++
		emit(next, "")
	}
	for a := range m.attempts {
		if s.attempts[a].phase == idle {
			// All attempts are alike, so it is enough to start them in order.
			if a == 0 || s.attempts[a-1].phase != idle {
				m.startAttempt(s, a, emit)
			}
			continue
		}
		for i := range s.nodes {
			m.deliver(s, a, i, emit)
		}
		m.startSecondRound(s, a, emit)
	}
	for i := range s.nodes {
		if s.nodes[i].holder != nobody { // the lock expires or is released
			next := *s
			next.nodes[i].holder = nobody
			emit(next, "")
		}
		if s.losses < m.maxLosses && (m.bug == earlyDataLoss || int(s.time) >= int(s.nodes[i].lastVote)+m.lossDelay) {
			next := *s
			next.losses++
			next.nodes[i].counter, next.nodes[i].holder = 0, nobody
			emit(next, "")
		}
	}
}

// startAttempt emits one state for each number that the attempt can propose. The attempt
// sends its requests to all nodes.
func (m *model) startAttempt(s *modelState, attempt int, emit func(modelState, string)) {
	for proposal := uint8(1); proposal <= m.maxFirstProposal; proposal++ {
		next := *s
		a := &next.attempts[attempt]
		a.phase, a.proposal = firstRound, proposal
		for other := range m.attempts {
			if s.attempts[other].phase == succeeded {
				a.earlier.add(other)
			}
		}
		for i := range next.nodes {
			next.nodes[i].exchanges[attempt].first = requestSent
		}
		emit(next, "")
	}
}

// startSecondRound emits the state in which the attempt sends its second proposal to the
// nodes with smaller counters. That is possible once a majority has granted the lock.
func (m *model) startSecondRound(s *modelState, attempt int, emit func(modelState, string)) {
	if s.attempts[attempt].phase != firstRound || m.bug == largestCounterWins || s.countVotes(attempt, hasGranted) < modelQuorum {
		return
	}
	proposal := m.secondProposal(s, attempt)
	if proposal > m.maxNumber {
		return
	}
	next := *s
	next.attempts[attempt].phase, next.attempts[attempt].proposal = secondRound, proposal
	for i := range next.nodes {
		e := &next.nodes[i].exchanges[attempt]
		if e.votes&hasGranted != 0 && e.counter < proposal {
			e.second = requestSent
		}
		e.votes &^= hasAccepted // that vote was for the first proposal
	}
	emit(next, "")
}

// deliver emits the states in which one message between the attempt and a node arrives.
func (m *model) deliver(s *modelState, attempt, node int, emit func(modelState, string)) {
	a, e := s.attempts[attempt], s.nodes[node].exchanges[attempt]
	if e.first == requestSent {
		next := *s
		m.handleFirst(&next, attempt, &next.nodes[node])
		emit(next, "")
	}
	if e.second == requestSent {
		next := *s
		m.handleSecond(&next, attempt, &next.nodes[node])
		emit(next, "")
	}
	if a.phase == firstRound && (e.first == replyAccepted || e.first == replyGranted) {
		next := *s
		votes := &next.nodes[node].exchanges[attempt].votes
		*votes |= hasGranted
		if e.first == replyAccepted {
			*votes |= hasAccepted
		}
		next.nodes[node].exchanges[attempt].first = finished
		emit(next, m.succeed(&next, attempt))
	}
	if a.phase == secondRound && e.second == replyAccepted {
		next := *s
		next.nodes[node].exchanges[attempt].votes |= hasAccepted
		next.nodes[node].exchanges[attempt].second = finished
		emit(next, m.succeed(&next, attempt))
	}
}

// handleFirst is acquire.lua: node n receives the request of the first round. If the attempt
// has started its second round by then, the model uses the second proposal instead of the
// first. That is a simplification.
func (m *model) handleFirst(s *modelState, attempt int, n *modelNode) {
	a, e := &s.attempts[attempt], &n.exchanges[attempt]
	if n.holder != nobody && n.holder != int8(attempt) {
		e.first = finished // the reply "held" changes nothing
		return
	}
	n.grant(attempt)
	e.first = replyGranted
	if m.bug == largestCounterWins {
		n.counter++
		e.counter = n.counter
		return
	}
	if m.accept(s, n, a.proposal, firstRound) && a.phase == firstRound {
		e.first = replyAccepted
	}
	e.counter = m.reportedCounter(s, n)
}

// handleSecond is accept.lua: node n receives the request of the second round.
func (m *model) handleSecond(s *modelState, attempt int, n *modelNode) {
	e := &n.exchanges[attempt]
	e.second = finished // a refusal changes nothing
	if n.holder != int8(attempt) && m.bug != secondRoundIgnoresOwner {
		return
	}
	if m.accept(s, n, s.attempts[attempt].proposal, secondRound) {
		e.second = replyAccepted
	}
}

// succeed is called when an attempt has received a vote. If the attempt now has a majority,
// succeed marks it as succeeded, and compares its number with those of the other attempts. It
// returns the rule that is broken, if any.
func (m *model) succeed(s *modelState, attempt int) (violation string) {
	a := &s.attempts[attempt]
	vote, number := uint8(hasAccepted), a.proposal
	if m.bug == grantCountsAsAccepted || m.bug == largestCounterWins {
		vote = hasGranted
	}
	if a.phase == succeeded || s.countVotes(attempt, vote) < modelQuorum {
		return ""
	}
	if m.bug == largestCounterWins {
		number = m.secondProposal(s, attempt) - 1
	}
	a.phase, a.number = succeeded, number
	for i := range s.nodes {
		if e := &s.nodes[i].exchanges[attempt]; e.votes&vote != 0 {
			e.votes |= hasCounted
		}
	}
	for other := range m.attempts {
		if other == attempt || s.attempts[other].phase != succeeded {
			continue
		}
		if violation := s.compareNumbers(attempt, other); violation != "" {
			return violation
		}
	}
	return ""
}

// compareNumbers compares the number of an attempt that has just succeeded with the number of
// another one, which succeeded earlier.
func (s *modelState) compareNumbers(attempt, other int) (violation string) {
	number, otherNumber := s.attempts[attempt].number, s.attempts[other].number
	if number == otherNumber {
		return fmt.Sprintf("attempts %d and %d both have number %d", attempt, other, number)
	}
	if s.attempts[attempt].earlier.has(other) && number < otherNumber {
		return fmt.Sprintf("attempt %d started after attempt %d had succeeded with number %d, but got the smaller number %d",
			attempt, other, otherNumber, number)
	}
	for i := range s.nodes {
		n := &s.nodes[i]
		if n.exchanges[attempt].votes&n.exchanges[other].votes&hasCounted == 0 {
			continue // the node did not vote for both
		}
		if n.grantedAfter[other].has(attempt) && number < otherNumber || n.grantedAfter[attempt].has(other) && otherNumber < number {
			return fmt.Sprintf("attempts %d and %d have numbers %d and %d, but a node granted them the lock in the opposite order",
				attempt, other, number, otherNumber)
		}
	}
	return ""
}

// checkProgress checks that a new attempt succeeds if it has the nodes to itself. It tries
// the smallest and the largest first proposal, and lets time pass between the rounds.
func (m *model) checkProgress(s *modelState) (violation string) {
	if m.bug == largestCounterWins {
		return "" // this bug is about the order of numbers
	}
	for _, first := range []uint8{1, m.maxFirstProposal} {
		next := *s
		accepted := 0
		for i := range next.nodes {
			n := &next.nodes[i]
			if m.accept(&next, n, first, firstRound) {
				accepted++
			}
			n.exchanges[0] = exchange{votes: hasGranted, counter: m.reportedCounter(&next, n)}
		}
		if accepted >= modelQuorum {
			continue
		}
		accepted = 0
		second := m.secondProposal(&next, 0)
		next.time += 2
		for i := range next.nodes {
			if m.accept(&next, &next.nodes[i], second, secondRound) {
				accepted++
			}
		}
		if accepted < modelQuorum {
			return fmt.Sprintf("an attempt without competition proposes %d and then %d, but only %d nodes accept", first, second, accepted)
		}
	}
	return ""
}

// normalize removes details that no longer matter, so that equivalent states compare equal.
// That reduces the number of states.
func (m *model) normalize(s *modelState) {
	for i := range s.nodes {
		n := &s.nodes[i]
		if s.losses >= m.maxLosses || m.bug == earlyDataLoss {
			n.lastVote = 0
		}
		for a := range m.attempts {
			e, phase := &n.exchanges[a], s.attempts[a].phase
			if phase != firstRound {
				e.counter = 0
				if e.first > requestSent {
					e.first = finished
				}
			}
			if phase == succeeded {
				e.votes &= hasCounted
				if e.second > requestSent {
					e.second = finished
				}
			}
		}
	}
	slices.SortFunc(s.nodes[:], compareNodes) // the order of the nodes does not matter
}

// compareNodes defines an arbitrary total order. It returns 0 only for identical nodes.
func compareNodes(a, b modelNode) int {
	order := cmp.Or(
		cmp.Compare(a.clockError, b.clockError),
		cmp.Compare(a.holder, b.holder),
		cmp.Compare(a.counter, b.counter),
		cmp.Compare(a.lastVote, b.lastVote),
		cmp.Compare(a.granted, b.granted),
	)
	for i := 0; i < modelAttempts && order == 0; i++ {
		x, y := a.exchanges[i], b.exchanges[i]
		order = cmp.Or(
			cmp.Compare(a.grantedAfter[i], b.grantedAfter[i]),
			cmp.Compare(x.first, y.first),
			cmp.Compare(x.second, y.second),
			cmp.Compare(x.counter, y.counter),
			cmp.Compare(x.votes, y.votes),
		)
	}
	return order
}

// initial returns the state in which nothing has happened yet.
func (m *model) initial() modelState {
	var s modelState
	for i := range s.nodes {
		s.nodes[i].clockError, s.nodes[i].holder = m.clockErrors[i], nobody
	}
	m.normalize(&s)
	return s
}

// explore visits each state once. It stops at the first violation, or when the number of
// states reaches limit. complete reports whether it has visited all states.
func (m *model) explore(limit int) (violation string, states int, complete bool) {
	initial := m.initial()
	seen := map[modelState]struct{}{initial: {}}
	unvisited := []modelState{initial}
	for len(unvisited) > 0 && len(seen) < limit {
		s := unvisited[len(unvisited)-1]
		unvisited = unvisited[:len(unvisited)-1]
		violation = m.checkProgress(&s)
		m.successors(&s, func(next modelState, v string) {
			violation = cmp.Or(violation, v)
			m.normalize(&next)
			if _, ok := seen[next]; !ok {
				seen[next] = struct{}{}
				unvisited = append(unvisited, next)
			}
		})
		if violation != "" {
			return violation, len(seen), false
		}
	}
	return "", len(seen), len(unvisited) == 0
}

// walk starts from the initial state many times, and follows random successors. That reaches
// states which explore does not reach within its limit. useful is the number of walks in
// which at least two attempts have succeeded, so that there were numbers to compare.
func (m *model) walk(walks int, r *rand.Rand) (violation string, useful int) {
	const maxSteps = 120
	var successors []modelState
	for range walks {
		s := m.initial()
		for range maxSteps {
			violation = m.checkProgress(&s)
			successors = successors[:0]
			m.successors(&s, func(next modelState, v string) {
				violation = cmp.Or(violation, v)
				successors = append(successors, next)
			})
			if violation != "" {
				return violation, useful
			}
			if len(successors) == 0 {
				break
			}
			s = successors[r.IntN(len(successors))]
		}
		if s.countSucceeded() >= 2 {
			useful++
		}
	}
	return "", useful
}

// TestModel checks the algorithm. There are too many states to visit all of them in a normal
// run. DISTLOCK_MODEL_STATES=n visits up to n states of each configuration. Ten million
// states need about 4 GB of memory.
func TestModel(t *testing.T) {
	limit, walks := 40_000, 4_000
	if v := os.Getenv("DISTLOCK_MODEL_STATES"); v != "" {
		n, err := strconv.Atoi(v)
		if err != nil {
			t.Fatal(err)
		}
		limit, walks = n, n/10
	}
	for name, m := range models() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			violation, states, complete := m.explore(limit)
			if violation != "" {
				t.Fatalf("after %d states: %s", states, violation)
			}
			violation, useful := m.walk(walks, rand.New(rand.NewPCG(1, 2)))
			if violation != "" {
				t.Fatalf("in a random walk: %s", violation)
			}
			if useful < walks/100 {
				t.Fatalf("two attempts succeeded in only %d of %d walks, so the test compares too few numbers", useful, walks)
			}
			t.Logf("%d states (all: %v) and %d walks, %d of them with two successes: no violation", states, complete, walks, useful)
		})
	}
}

func TestModelFindsBugs(t *testing.T) {
	for _, c := range []struct {
		name  string
		bug   modelBug
		model string // a configuration in which the bug matters
	}{
		{"second round ignores the owner", secondRoundIgnoresOwner, "no loss, time passes"},
		{"equal number accepted", equalNumberAccepted, "no loss"},
		{"largest counter wins", largestCounterWins, "no loss"},
		{"grant counts as accepted", grantCountsAsAccepted, "no loss"},
		{"no minimum", noMinimum, "data loss, wrong clock"},
		{"no maximum", noMaximum, "data loss"},
		{"early data loss", earlyDataLoss, "data loss, wrong clock"},
		{"maximum in second round", maximumInSecondRound, "no loss, wrong clock"},
		{"minimum not reported", minimumNotReported, "data loss, wrong clock"},
		{"minimum in second round", minimumInSecondRound, "no loss"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			m := models()[c.model]
			m.bug = c.bug
			violation, _ := m.walk(20_000, rand.New(rand.NewPCG(3, 4)))
			if violation == "" {
				t.Fatalf("bug not found in the model %q", c.model)
			}
			t.Log(violation)
		})
	}
}
