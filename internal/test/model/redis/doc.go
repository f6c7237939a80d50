// Package redis is a model of one lock during the failover of a Redis primary. Its tests explore all
// states of the model, and so derive the conditions of docs/deploying/redis-replicas.md#the-conditions-of-a-quarantine: for each combination of
// settings, they demand that the lock gets too many holders if, and only if, a condition is broken.
//
// Further cases show that the uptime of the new primary must not shorten its quarantine.
//
// The second property is that no client believes a wrong "no" from the old primary: "somebody else has it", "not
// yours" or "no mark", while the new primary would say otherwise. Its tests derive the conditions of
// docs/deploying/redis-replicas.md#an-old-primary-that-still-answers in the same way.
//
//	go test -v ./internal/test/model/redis   # prints the shortest way to each danger
//	make model                               # all combinations instead of a sample
//
// There are an old primary and two replicas, of which the first may be promoted. Time passes in ticks,
// and between two ticks anything can happen in any order. Replication may lag by any time, so a server
// that restarts empty is the case of a replica that has copied nothing. Each client may send each request
// to either primary, or none at all. That covers all partitions between clients and servers. The old primary
// may also crash, and boot after the promotion with its data or without. It then acts as a primary until it is demoted.
//
// The model leaves out tokens, queues and the errors of clocks. A request takes no time: a client counts
// its lease from before the request, so a delay only makes it stop earlier. All clients have the same
// TTL, the longest. Only its owner writes and removes the record of a lease. The scripts do more, since
// clients without a quarantine keep no records: a waiter records the holder, and a grant removes the records
// that are left over. They also ask for no proof on a server that has had no replica.
package redis
