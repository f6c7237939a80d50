package bench

import (
	"time"

	"example.com/distlock/bench/internal/results"
)

// Result contains all results of one backend.
type Result struct {
	Backend    string `json:"backend"` // one of Backends, or a scheme of distlock.Register
	Servers    int    `json:"servers"`
	Version    string `json:"version"`
	Durability string `json:"durability"`
	Loopback   bool   `json:"loopback"`
	Code       Code   `json:"code"`

	// These are set for the servers of Config.Servers. Servers then counts the hosts in the URL.
	Title string `json:"title,omitempty"` // of the column; no other column has the same
	URL   string `json:"url,omitempty"`   // without credentials

	Leftovers string `json:"leftovers,omitempty"` // why data of the run is still on external servers

	Settings []string `json:"settings,omitempty"` // server settings that are not defaults

	// Failure is set if the servers did not start, no longer respond, or are almost full. No
	// workload runs after that.
	Failure string `json:"failure,omitempty"`

	missing string // why workloads have no result if they did not start
	lacks   results.Lacks

	Alone   Outcome[Load]     `json:"alone"`      // one caller, one lock
	Many    Outcome[Load]     `json:"many_names"` // many callers with one lock each, one client
	Hot     Outcome[Load]     `json:"hot_name"`   // many callers for one lock, one client each
	Local   Outcome[Load]     `json:"hot_local"`  // many callers for one lock, one client
	Crash   Outcome[Crash]    `json:"crash"`
	Reentry Outcome[Reentry]  `json:"reentry"`
	Killed  Outcome[Recovery] `json:"server_killed"`
	Silent  Outcome[Recovery] `json:"server_silent"`
	Loss    Outcome[Loss]     `json:"server_loss"`

	Warmup    Outcome[Warmup]    `json:"warmup"`
	Few       Outcome[Load]      `json:"few_names"`   // like Many, with fewer callers
	Most      Outcome[Load]      `json:"most_names"`  // like Many, with more callers
	Polling   Outcome[Load]      `json:"hot_polling"` // like Hot, but waiters poll with TryLock
	Reads     Outcome[Load]      `json:"reads"`       // like Many, but a cycle is one read and takes no lock
	Latency   Latencies          `json:"latency"`
	Partition Outcome[Partition] `json:"partition"`
	Failover  Outcome[Failover]  `json:"failover"` // only for Redis

	Plain Plain `json:"plain"`

	Fleet       Outcome[Load]     `json:"fleet"`            // many clients with two callers each, and a new name for each cycle
	FleetFsync  Outcome[Load]     `json:"fleet_fsync"`      // like Fleet, with appendfsync always; only for Redis and Redlock
	Work        Outcome[Load]     `json:"hot_work"`         // like Hot, but each holder keeps the lock for 1 ms
	WorkPolling Outcome[Load]     `json:"hot_work_polling"` // like Work, but waiters poll with TryLock
	Restart     Outcome[Failover] `json:"restart"`          // only for Redlock
	Quarantined Outcome[Failover] `json:"quarantined"`      // like Failover or Restart, for clients with a quarantine
}

// An Outcome is the result of a workload, or the reason why there is none.
type Outcome[T any] struct {
	Value   T
	Ran     bool   // Value is valid
	Failure string // why the workload failed
	Skipped string // why the workload cannot run on these servers
}

// Plain contains the results of the plain recipe: the lock that the server's documentation
// describes, without this library. The fields mean the same as in Result.
type Plain struct {
	Alone   Outcome[Load] `json:"alone"`
	Few     Outcome[Load] `json:"few_names"`
	Many    Outcome[Load] `json:"many_names"`
	Most    Outcome[Load] `json:"most_names"`
	Hot     Outcome[Load] `json:"hot_name"`
	Latency Latencies     `json:"latency"`
	Fleet   Outcome[Load] `json:"fleet"`
	Work    Outcome[Load] `json:"hot_work"`
}

// Code is the size of a backend in lines of code, without blank lines, comments and tests.
// All fields are 0 if it is unknown.
type Code struct {
	Own    int `json:"own"`    // Go code in the backend's folder and its subfolders
	Lua    int `json:"lua"`    // scripts that run in the server
	Shared int `json:"shared"` // Go code elsewhere that the backend needs, and package distlock does not
}

// Warmup reports how the throughput of freshly started servers has settled.
type Warmup struct {
	Seconds float64   `json:"seconds"`
	Rates   []float64 `json:"rates"`  // cycles per second of each trial
	Steady  bool      `json:"steady"` // false if the rate was still rising at the time limit

	Violations []string `json:"violations,omitempty"`
}

// Load is the result of a closed loop, over all its rounds and without their warm-up.
type Load struct {
	Contenders      int     `json:"contenders"`
	Lockers         int     `json:"lockers"`
	Names           int     `json:"names"` // in a fleet, one for each cycle
	Seconds         float64 `json:"seconds"`
	Cycles          int64   `json:"cycles"`
	CyclesPerSecond float64 `json:"cycles_per_second"`

	// RequestsPerCycle counts all requests to the servers, including renewals and
	// heartbeats. It is 0 if they cannot be counted.
	RequestsPerCycle float64 `json:"requests_per_cycle,omitempty"`

	Acquire Quantiles `json:"acquire"` // duration of Lock; if the run ends during a wait, the time waited so far
	Release Quantiles `json:"release"` // duration of Unlock
	Handoff Quantiles `json:"handoff"` // from the call of Unlock until the next holder's Lock returns

	Shares    []int64 `json:"shares,omitempty"` // cycles of each contender
	Jain      float64 `json:"jain,omitempty"`   // Jain's fairness index of Shares
	Overtaken float64 `json:"overtaken"`        // share of waits during which another contender got the lock twice
	Lost      int64   `json:"lost"`             // locks lost while held
	Repeated  int64   `json:"repeated"`         // calls of Unlock that were repeated because their outcome was unknown
	Open      string  `json:"open,omitempty"`   // error of one of those calls

	OutOfTurn float64   `json:"out_of_turn"`     // share of grants to a contender that had the lock during a wait that still goes on
	Rates     []float64 `json:"rates,omitempty"` // cycles per second in each round
	Cores     Cores     `json:"cores"`

	// ServerTimes and DiskBytes say what one cycle cost all servers together, in each round: their CPU
	// time, and the bytes that they wrote to disk. A list is empty if the system does not tell.
	ServerTimes []time.Duration `json:"server_cpu_ns,omitempty"`
	DiskBytes   []float64       `json:"disk_bytes,omitempty"`

	Violations []string `json:"violations,omitempty"`
}

// Cores reports how many CPU cores were in use during a load, on average. All fields are 0 on
// other systems than Linux, and those of the servers also if their processes cannot be seen.
type Cores struct {
	Client  float64 `json:"client"`         // by this process
	Servers float64 `json:"servers"`        // by all servers of the backend
	Busiest float64 `json:"busiest_server"` // by the busiest of them
	Idle    float64 `json:"idle"`           // by no process of the machine
	Disk    float64 `json:"idle_for_disk"`  // the part of Idle in which a process waited for the disk
}

// Latencies contains the results of open loops, by the time that was added to each round trip.
type Latencies struct {
	Direct Outcome[Latency] `json:"direct"`
	Near   Outcome[Latency] `json:"plus_1ms"`
	Far    Outcome[Latency] `json:"plus_5ms"`
}

// Latency is the result of an open loop: calls of Lock for free names start at a fixed rate,
// whether or not the earlier ones have returned.
type Latency struct {
	Rate    float64         `json:"calls_per_second"`
	Acquire Quantiles       `json:"acquire"`    // from the intended start of a call until it returned
	Medians []time.Duration `json:"medians_ns"` // median of each round
	Late    time.Duration   `json:"late_ns"`    // median of the part of Acquire before the call began

	// Members is set if the added time also applied between the servers.
	Members bool `json:"between_members,omitempty"`
}

// Quantiles summarizes recorded durations. If Count is 0, the other fields have no meaning.
type Quantiles struct {
	Count                    int64
	P50, P90, P99, P999, Max time.Duration
}

// Reentry reports what happens when a holder calls Lock again for the same lock.
type Reentry struct {
	Counted  bool  `json:"counted"`  // with Reentrant: granted with the same token, and only the last Unlock releases the lock
	Refused  bool  `json:"refused"`  // without Reentrant: Lock returned ErrDeadlock
	Requests int64 `json:"requests"` // requests sent by the second Lock and its Unlock; -1 if they cannot be counted
}

// Crash reports how long a waiter had to wait for a lock after the process that held it
// was killed (SIGKILL). It has one sample per killed process.
type Crash struct {
	TTL     time.Duration   `json:"ttl_ns"`
	Samples []time.Duration `json:"samples_ns"` // in ascending order

	Violations []string `json:"violations,omitempty"`
}

// Partition reports what happened to holders that were cut off from the servers, while a rival
// waited. Index i of both lists belongs to the same holder. Times count from the cut.
type Partition struct {
	TTL   time.Duration   `json:"ttl_ns"`
	Told  []time.Duration `json:"told_ns"`     // until the holder got the loss signal
	Rival []time.Duration `json:"rival_in_ns"` // until the rival got the lock

	Violations []string `json:"violations,omitempty"`
}

// Failover reports what happened to locks that a Redis primary granted and had not copied to
// its replica when it died. The lists say for how long each lock had two holders, in ascending
// order: from the grant to a rival by the promoted replica until the first holder got the loss
// signal.
//
// In Result.Restart, the holders have three of Redlock's five nodes, and one of those restarts without its
// data. Following holders then reach all nodes, and stranded ones still only those three.
type Failover struct {
	TTL       time.Duration   `json:"ttl_ns"`
	Following []time.Duration `json:"following_ns"` // holders that connect to the new primary
	Stranded  []time.Duration `json:"stranded_ns"`  // holders that do not

	Violations []string `json:"violations,omitempty"`
}

// Recovery reports how long calls took after one server failed. Each list has one time
// per client, in ascending order, counted from the failure. Calls that returned an error
// were repeated.
type Recovery struct {
	Lost    int             `json:"lost"`        // held locks that were lost
	Renewal []time.Duration `json:"renewal_ns"`  // until a renewal succeeded, or the holder learned that the lock was lost
	Release []time.Duration `json:"release_ns"`  // until Unlock succeeded
	Handoff []time.Duration `json:"handoff_ns"`  // until a waiter got the lock that Unlock released
	Lock    []time.Duration `json:"new_lock_ns"` // until a client had connected and acquired a free lock

	Violations []string `json:"violations,omitempty"`
}

// Loss reports whether a client could still get a lock after servers were killed. First
// the largest minority is killed, then one more server.
type Loss struct {
	Servers  int           `json:"servers"`
	Minority int           `json:"minority"`  // number of servers killed first; 0 if there is only one server
	Majority int           `json:"majority"`  // number of servers killed in the end
	Granted  bool          `json:"granted"`   // a lock was granted without a majority of the servers
	Waited   time.Duration `json:"waited_ns"` // duration of the last call of Lock
	Error    string        `json:"error"`     // error of the last call of Lock

	Violations []string `json:"violations,omitempty"`
}
