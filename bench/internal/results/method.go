package results

import (
	"errors"
	"time"
)

// Rounds is the number of times that each load is repeated. The rounds of a load are spread over
// the run, so that a slow minute of the machine shows as spread and favours no backend. There are
// as many as a cluster has members, since the members take turns.
const Rounds = 3

// The numbers of goroutines in the closed loops.
const (
	FewContenders  = 8
	ManyContenders = 64
	MostContenders = 256
	HotContenders  = 8
)

// FleetClients is the number of clients in a fleet. A default ZooKeeper allows 60 connections from one address.
const FleetClients = 32

// Work is the time for which a holder keeps a contended lock. The cost of waiting depends on it.
const Work = time.Millisecond

// PollInterval is the time between two attempts of a waiter that has no queue.
const PollInterval = 10 * time.Millisecond

// RecoveryClients is the number of clients for each list of Recovery. Clients are connected
// to different servers, so the failure affects some more than others.
const RecoveryClients = 6

// ErrOnlyServer says why a single server is not paused.
var ErrOnlyServer = errors.New("there is only one server: while it is paused, no client can acquire or release a lock")

// The times that the distance workload adds to each round trip, for Latencies.Near and Latencies.Far.
const (
	NearDelay = time.Millisecond
	FarDelay  = 5 * time.Millisecond
)

// A Recipe says how a load takes its locks.
type Recipe int

// The recipes.
const (
	WithLibrary Recipe = iota // as users of distlock do
	WithPlain                 // as the documentation of the server describes
	WithPolling               // with distlock, but without its queue
	WithFsync                 // with distlock, on Redis servers that sync each write to disk
	WithReads                 // not at all: a cycle is one read
)

// A Share is the part of Config.Duration for which a load is measured.
type Share float64

// The shares. The less a reader's choice rests on a load, the smaller its share.
const (
	Whole   Share = 1
	Half    Share = 0.5
	Quarter Share = 0.25
)

// NewNames is the ClosedLoop.Names of a load that takes a new name in each cycle.
const NewNames = 0

// A ClosedLoop is a load that a run measures.
type ClosedLoop struct {
	Workload, Name             string
	Recipe                     Recipe
	Contenders, Lockers, Names int
	Work                       time.Duration // between Lock and Unlock
	Share                      Share
	Outcome                    func(*Result) *Outcome[Load]
}

// ClosedLoops lists all closed loops in the order in which they run.
var ClosedLoops = []ClosedLoop{
	{"alone", "uncontended lock", WithLibrary, 1, 1, 1, 0, Half, func(r *Result) *Outcome[Load] { return &r.Alone }},
	{"alone", "uncontended lock, plain recipe", WithPlain, 1, 1, 1, 0, Half, func(r *Result) *Outcome[Load] { return &r.Plain.Alone }},
	{"callers", "8 locks", WithLibrary, FewContenders, 1, FewContenders, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Few }},
	{"callers", "8 locks, plain recipe", WithPlain, FewContenders, 1, FewContenders, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Plain.Few }},
	{"many", "many locks", WithLibrary, ManyContenders, 1, ManyContenders, 0, Whole, func(r *Result) *Outcome[Load] { return &r.Many }},
	{"many", "many locks, plain recipe", WithPlain, ManyContenders, 1, ManyContenders, 0, Half, func(r *Result) *Outcome[Load] { return &r.Plain.Many }},
	{"callers", "256 locks", WithLibrary, MostContenders, 1, MostContenders, 0, Half, func(r *Result) *Outcome[Load] { return &r.Most }},
	{"callers", "256 locks, plain recipe", WithPlain, MostContenders, 1, MostContenders, 0, Half, func(r *Result) *Outcome[Load] { return &r.Plain.Most }},
	{"callers", "reads", WithReads, ManyContenders, 1, ManyContenders, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Reads }},
	{"fleet", "fleet", WithLibrary, ManyContenders, FleetClients, NewNames, 0, Whole, func(r *Result) *Outcome[Load] { return &r.Fleet }},
	{"fleet", "fleet, plain recipe", WithPlain, ManyContenders, FleetClients, NewNames, 0, Half, func(r *Result) *Outcome[Load] { return &r.Plain.Fleet }},
	{"fleet", "fleet, appendfsync always", WithFsync, ManyContenders, FleetClients, NewNames, 0, Half, func(r *Result) *Outcome[Load] { return &r.FleetFsync }},
	{"hot", "contended lock", WithLibrary, HotContenders, HotContenders, 1, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Hot }},
	{"hot", "contended lock, polling", WithPolling, HotContenders, HotContenders, 1, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Polling }},
	{"hot", "contended lock, plain recipe", WithPlain, HotContenders, HotContenders, 1, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Plain.Hot }},
	{"hot", "contended work", WithLibrary, HotContenders, HotContenders, 1, Work, Half, func(r *Result) *Outcome[Load] { return &r.Work }},
	{"hot", "contended work, polling", WithPolling, HotContenders, HotContenders, 1, Work, Half, func(r *Result) *Outcome[Load] { return &r.WorkPolling }},
	{"hot", "contended work, plain recipe", WithPlain, HotContenders, HotContenders, 1, Work, Half, func(r *Result) *Outcome[Load] { return &r.Plain.Work }},
	{"local", "contended lock, one client", WithLibrary, HotContenders, 1, 1, 0, Quarter, func(r *Result) *Outcome[Load] { return &r.Local }},
}

// Applies reports whether l can run on a backend.
func (l ClosedLoop) Applies(r *Result) bool {
	switch l.Recipe {
	case WithFsync:
		return OnRedis(r.Backend) && !r.Given()
	case WithPlain, WithReads:
		return HasPlain(r.Backend)
	case WithPolling:
		return r.Queues()
	default:
		return true
	}
}
