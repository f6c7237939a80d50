// Command held measures what many held locks and many clients cost on each backend, and checks that
// no lock is lost. It starts the servers itself. `make held` runs it.
//
//	make held ARGS='-backends redis,etcd -duration 1m'
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	"example.com/distlock/bench"
)

func main() {
	log.SetFlags(0)
	backends := flag.String("backends", strings.Join(bench.Default, ","), "`list` of backends")
	locks := flag.Int("locks", 10000, "`number` of locks, and of clients up to 500")
	duration := flag.Duration("duration", 5*time.Minute, "`time` to hold them on each backend; best a multiple of 10s, the time between renewals")
	flag.Parse()
	if flag.NArg() > 0 || *locks < 1 || *duration <= 0 {
		flag.Usage()
		os.Exit(2)
	}
	// The servers inherit this. Only its profiler can make etcd collect garbage before it is measured.
	if err := os.Setenv("ETCD_ENABLE_PPROF", "true"); err != nil {
		log.Fatal("held: ", err)
	}
	log.Printf("holding %d locks for %v on each of %s", *locks, *duration, *backends)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := bench.Held(ctx, os.Stdout, strings.Split(*backends, ","), *locks, *duration)
	stop()
	if err != nil {
		log.Fatal("held: ", err)
	}
}
