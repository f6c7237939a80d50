// Package redlock checks that Redlock's algorithm for fencing numbers is correct; see "Algorithm" in
// redlockbackend/doc.go. It does not run the driver. Its tests have a small model of the two rounds in the
// backend's scripts and lock.go, in which up to three attempts compete for one lock on three nodes.
//
// A modelState describes one moment: what each node has stored, which messages are in the
// network, and what each attempt knows. From a state, model.successors derives all states
// that can follow. Each of them results from one of these events:
//
//   - an attempt starts, and proposes any number, since the client's clock may be wrong
//   - a node receives a request
//   - an attempt receives a reply
//   - an attempt starts its second round
//   - the lock expires on a node, or is released there
//   - a node loses its data
//   - time passes
//
// Events happen in any order, and need not happen at all. So messages can be late or lost.
//
// The tests visit as many states as time allows, and check these rules:
//
//   - No two attempts that succeed have the same number.
//   - If an attempt succeeded before another one started, it has the smaller number.
//   - If a node voted for two attempts that both succeeded, their numbers are in the order
//     in which the node granted them the lock.
//   - In each state, an attempt that has the nodes to itself succeeds. So wrong clocks and
//     counters cannot block new attempts for ever.
//
// Would the check notice a mistake in the algorithm? TestModelFindsBugs puts bugs into the
// model and expects a violation of the rules for each of them.
//
// Times and numbers are small integers. Time advances by 1, and so do the nodes' clocks.
package redlock
