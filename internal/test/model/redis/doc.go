// Package redis has two models of one lock on a Redis that loses writes. The tests explore all their states, and so
// check the rules of package quarantine. They also take each safeguard away, and demand a second holder.
//
//	go test -v ./internal/test/model/redis                   # prints the shortest way to each danger
//	go test -v -timeout 0 ./internal/test/model/redis -all   # all combinations instead of a sample
//
// Time passes in ticks, and between two ticks anything can happen in any order. A request takes no time: a client
// counts its lease from before the request, so a delay only makes it stop earlier. All clients have the same
// quarantine. The models leave out tokens, queues, marks that are lost, eviction and the errors of clocks.
//
// # A failover
//
// The model in model.go asks whether the pause is long enough. Its tests derive the conditions of
// docs/deploying/redis-replicas.md#the-conditions-of-a-quarantine: for each combination of settings, they demand that
// the lock gets too many holders if, and only if, a condition is broken.
//
// The second property is that no client believes a wrong "no" from the old primary: "somebody else has it", "not
// yours" or "no mark", while the new primary would say otherwise. Its tests derive the conditions of
// docs/deploying/redis-replicas.md#an-old-primary-that-still-answers in the same way.
//
// There are an old primary and two replicas, of which the first may be promoted. Replication may lag by any time. Each
// client may send each request to either primary, or none at all. That covers all partitions between clients and
// servers. The old primary may also crash, and boot after the promotion with its data or without. It then acts as a
// primary until it is demoted.
//
// Clients that know the Sentinels also follow the rule in sentinels.go. They know of both replicas and of all three
// Sentinels, and can tell which primary has answered.
//
// All clients have the same TTL. Only its owner writes and removes the record of a lease. The scripts do more, since
// clients without a quarantine keep no records: a waiter records the holder, and a grant removes the records
// that are left over. They also ask for no proof on a server that has had no replica.
//
// # The look
//
// The model in look.go asks whether a pause begins when it must. The server behind one address is flushed, restarted,
// promoted or replaced, any number of times. Any kind of Client may be the first to look at it. The tests demand that
// only the histories of type gap give a second holder.
//
// The holder goes on for the whole length of the quarantine. Its key does not expire before it stops, and a former
// server only confirms its lock. The first model covers the grants of an old primary.
package redis
