// Command held measures what many held locks and many clients cost on each backend, and checks that
// no lock is lost, and that a client that is cut off tells all holders in time.
// It starts the servers itself. `make held` runs it.
//
//	make held ARGS='-backends redis,etcd -duration 1m'
//
// The run also fails if Close returns an error, or if a second client finds a name free before Close or taken
// after it. The clients with one lock each then use new servers. All four backends take about half an hour.
//
// # Cutting a client off
//
// Last, on new servers, one client takes 100,000 locks, or 25,000 on ZooKeeper, and is cut off. For each
// lock, a goroutine waits for the end of its context, notes the time, and calls Unlock. The run fails unless each of
// these times is before the end of that lock's TTL, when the server may let a rival in. Real rivals wait for 200 of the
// locks, since one for each would slow down the servers, and so come later. This takes about a minute for each
// backend, and needs an idle machine. To run little else:
//
//	make held ARGS='-locks 1 -duration 1s'
//
// # What is counted
//
// A request is a Redis command, a ZooKeeper packet or a gRPC message, and a pipeline is one round trip. Requests
// and server CPU are sums over all servers: five for Redlock, and three for ZooKeeper and etcd. CPU is a share of
// one core. Heap and goroutines include the client library and its connections.
//
// Server memory is the mean growth of one server. On Redis it is used_memory, where a client's buffers varied from
// 13 to 25 kB. On ZooKeeper it is the live objects after a full collection, which needs jcmd, and on etcd also the
// stacks. A process needs more, for garbage and socket buffers. Released names are measured right after Close.
// The memory of containers is unknown, so set DISTLOCK_TESTBED=processes.
//
// # What the figures consist of
//
// Redis and Redlock renew each lock every 10 s, 100 in a round trip, and Close releases 64 at a time. ZooKeeper
// renews only the session; taking the locks is slow because each new name needs a directory. etcd renews a lease for
// each 256 locks, with five more requests that check its keys and the Raft term. Close first gives the holders time
// to stop.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"example.com/distlock/bench"
	"example.com/distlock/bench/internal/held"
	"example.com/distlock/internal/duration"
)

func main() {
	log.SetFlags(0)
	backends := flag.String("backends", strings.Join(bench.Default, ","), "`list` of backends")
	locks := flag.Int("locks", 10000, "`number` of locks, and of clients up to 500")
	var hold time.Duration
	duration.Var(flag.CommandLine, &hold, "duration", 5*time.Minute, duration.Lease, "`time` to hold them on each backend; best a multiple of 10s, the time between renewals")
	cut := flag.Int("cut", 100000, "`number` of locks of the client that is cut off, on ZooKeeper up to 25000; 0 skips that")
	flag.Parse()
	if flag.NArg() > 0 || *locks < 1 || *cut < 0 || hold <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	// The servers inherit this. Only its profiler can make etcd collect garbage before it is measured.
	if err := os.Setenv("ETCD_ENABLE_PPROF", "true"); err != nil {
		log.Fatal("held: ", err)
	}
	log.Printf("holding %d locks for %v on each of %s", *locks, hold, *backends)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := bench.Held(ctx, os.Stdout, strings.Split(*backends, ","), *locks, hold)
	if *cut > 0 && ctx.Err() == nil {
		log.Printf("cutting off a client with up to %d locks", *cut)
		err = errors.Join(err, held.CutOff(ctx, os.Stdout, strings.Split(*backends, ","), *cut))
	}
	stop()
	if err != nil {
		log.Fatal("held: ", err)
	}
}
