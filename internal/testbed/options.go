package testbed

import (
	"fmt"
	"strings"
	"time"
)

// Option configures the servers that a test or program asks for.
type Option func(*options)

type options struct {
	own       bool
	durable   bool
	quickJIT  bool
	cut       bool
	ownClock  bool
	tick      time.Duration
	redisArgs []string
}

// Own asks for servers that no other test uses. The test may pause, kill, restart and
// isolate them. They stop at the end of the test. Programs that start servers with a Bed
// do not share them either way.
func Own() Option { return func(o *options) { o.own, o.cut = true, true } }

// Durable sets [Config.Durable] for these servers.
func Durable() Option { return func(o *options) { o.durable = true } }

// QuickJIT limits the JVM of a [Durable] ZooKeeper to its quick compiler, as for all other
// ZooKeeper servers. The server then warms up sooner, but reaches a lower peak performance.
func QuickJIT() Option { return func(o *options) { o.quickJIT = true } }

// Cuttable connects the members of a cluster through fault proxies, so that [Cluster.Cut]
// and [Cluster.Delay] work. Own implies Cuttable.
func Cuttable() Option { return func(o *options) { o.cut = true } }

// Direct connects the members of a cluster without fault proxies. It must come after Own
// in the list of options. Tests that kill a ZooKeeper leader need Direct. After the
// election, a follower may connect before the new leader listens. Without a proxy, the
// connection is refused and the follower tries again. A proxy accepts the connection and
// then resets it. The follower then starts another election, and the leader waits for it
// for initLimit ticks.
func Direct() Option { return func(o *options) { o.cut = false } }

// OwnClock gives each Redis or ZooKeeper server a wall clock that [Fault.ShiftClock] can set. It
// needs Linux and a C compiler. It has no effect on etcd, which reads the clock without the C
// library.
func OwnClock() Option { return func(o *options) { o.ownClock = true } }

// Tick sets ZooKeeper's tickTime. Session timeouts are 2 to 20 ticks. Default: 500 ms.
func Tick(d time.Duration) Option { return func(o *options) { o.tick = d } }

// RedisArgs adds arguments to the command line of redis-server, such as "--requirepass",
// "x".
func RedisArgs(args ...string) Option {
	return func(o *options) { o.redisArgs = append(o.redisArgs, args...) }
}

func (b *Bed) options(opts []Option) options {
	o := options{durable: b.cfg.Durable, tick: 500 * time.Millisecond}
	for _, f := range opts {
		f(&o)
	}
	return o
}

// key returns a string that is equal for options that allow tests to share servers.
func (o options) key() string {
	return fmt.Sprintf("durable=%t quickJIT=%t cut=%t tick=%v %s", o.durable, o.quickJIT, o.cut, o.tick, strings.Join(o.redisArgs, " "))
}
