package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"time"

	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/harness/precise"
	"example.com/distlock/internal/harness/testbed"
)

// A service has several replicas, each a process with one client. Its calls arrive at random times, whether or not
// earlier ones have finished. Each locks a new name, and works for a moment.
//
// A replica is this program with an order in its environment. It writes a line when its calls have begun. It measures
// from the first line of its input to the end of the input, and then writes a report.
const (
	replicas      = 4
	serviceWork   = 2 * ms
	serviceWarmup = 600 * ms // in its first 400 ms on a Cluster, a Client checks its releases as it does after a failover
	serviceTurn   = 3        // times as long as other turns, which make many more locks
	orderVariable = "PEERS_REPLICA"
)

// An order tells a replica what to do.
type order struct {
	Backend, Contestant string
	Addrs               []string
	Rate                float64 // calls per second
	Seed                uint64  // of the times of the calls
	Profile             string
}

// A report is what a replica has measured.
type report struct {
	CPU       time.Duration
	Allocs    uint64
	Latencies []time.Duration // of Lock plus Unlock, for each call
}

// runService is runTurn for a service. The replicas get seeds that follow that of o.
func runService(ctx context.Context, o order, servers []*testbed.Server, d time.Duration) (turn, error) {
	ctx, cancel := context.WithTimeout(ctx, d+timeout)
	defer cancel()
	o.Addrs = addresses(servers)
	var running []*replica
	defer func() {
		for _, r := range running {
			r.stop()
		}
	}()
	for range replicas {
		r, err := startReplica(ctx, o)
		if err != nil {
			return turn{}, err
		}
		running = append(running, r)
		o.Seed, o.Profile = o.Seed+1, "" // one profile shows what they all do
	}

	task.Sleep(ctx, serviceWarmup)
	began, server := time.Now(), serverCPU(servers)
	for _, r := range running {
		fmt.Fprintln(r.input)
	}
	task.Sleep(ctx, d)
	for _, r := range running {
		_ = r.input.Close() // a replica that has failed writes no report
	}
	elapsed, server := time.Since(began), serverCPU(servers)-server

	var sum report
	for _, r := range running {
		var one report
		if err := json.NewDecoder(r.output).Decode(&one); err != nil {
			return turn{}, fmt.Errorf("a replica has failed: %w", err)
		}
		sum = report{sum.CPU + one.CPU, sum.Allocs + one.Allocs, append(sum.Latencies, one.Latencies...)}
	}
	calls := len(sum.Latencies)
	if calls == 0 {
		return turn{}, errors.New("no call has finished")
	}
	slices.Sort(sum.Latencies)
	return turn{
		cycles:    float64(calls) / elapsed.Seconds(),
		p50:       sum.Latencies[calls/2],
		p99:       sum.Latencies[calls*99/100],
		clientCPU: sum.CPU / time.Duration(calls),
		serverCPU: server / time.Duration(calls),
		allocs:    float64(sum.Allocs) / float64(calls),
	}, nil
}

// A replica is a running process.
type replica struct {
	cmd    *exec.Cmd
	input  io.WriteCloser
	output *bufio.Reader
}

// startReplica returns when the calls of the replica have begun.
func startReplica(ctx context.Context, o order) (*replica, error) {
	program, err1 := os.Executable()
	text, err2 := json.Marshal(o)
	cmd := exec.CommandContext(ctx, program)
	cmd.Env, cmd.Stderr = append(os.Environ(), orderVariable+"="+string(text)), os.Stderr
	input, err3 := cmd.StdinPipe()
	output, err4 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	r := &replica{cmd, input, bufio.NewReader(output)}
	if _, err := r.output.ReadString('\n'); err != nil {
		r.stop()
		return nil, fmt.Errorf("a replica has failed to start: %w", err)
	}
	return r, nil
}

// stop waits until the replica has closed its client. The turn has its result or its error by then.
func (r *replica) stop() {
	_ = r.input.Close()
	_, _ = io.Copy(io.Discard, r.output)
	_ = r.cmd.Wait()
}

// serveIfReplica does not return if this process is a replica.
func serveIfReplica() {
	text, ok := os.LookupEnv(orderVariable)
	if !ok {
		return
	}
	var o order
	err := json.Unmarshal([]byte(text), &o)
	if err == nil {
		err = serve(o, os.Stdin, os.Stdout)
	}
	if err != nil {
		log.Fatalf("peers: %s, %s: %v", o.Backend, o.Contestant, err)
	}
	os.Exit(0)
}

// serve is the life of a replica. It fails if any call does.
func serve(o order, input io.Reader, output io.Writer) error {
	c, err := findContestant(o.Backend, o.Contestant).open(o.Addrs, workload{rate: o.Rate})
	if err != nil {
		return err
	}
	defer func() { _ = c.close() }() // nothing is locked
	h := &handler{client: c, prefix: rand.Text()[:12] + "-"}
	h.handle(0) // opens the connections

	arriving, stopArrivals := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	calls.Go(func() {
		random := mathrand.New(mathrand.NewPCG(o.Seed, 0))
		for n, next := 1, time.Now(); arriving.Err() == nil; n++ {
			// Go's own timers would let the calls of a millisecond arrive together, and so share requests.
			next = next.Add(time.Duration(random.ExpFloat64() / o.Rate * float64(time.Second)))
			precise.SleepUntil(next)
			calls.Go(func() { h.handle(n) })
		}
	})
	fmt.Fprintln(output)

	lines := bufio.NewScanner(input)
	lines.Scan()
	stopProfile, err := startProfile(o.Profile)
	before := h.total()
	lines.Scan()
	after := h.total()
	stopArrivals()
	calls.Wait()
	if err := errors.Join(err, stopProfile(), h.err); err != nil {
		return err
	}
	return json.NewEncoder(output).Encode(report{after.CPU - before.CPU, after.Allocs - before.Allocs, after.Latencies[len(before.Latencies):]})
}

// A handler serves the calls of a replica.
type handler struct {
	client *client
	prefix string // of the names; no two replicas share one

	mu        sync.Mutex
	latencies []time.Duration
	err       error // the first
}

func (h *handler) handle(n int) {
	latency, err := h.call(h.prefix + strconv.Itoa(n))
	h.mu.Lock()
	defer h.mu.Unlock()
	h.latencies = append(h.latencies, latency)
	if h.err == nil {
		h.err = err
	}
}

// call works under a lock, and returns the time that the lock has added.
func (h *handler) call(name string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	began := time.Now()
	m, err := h.client.mutex(name)
	if err == nil {
		err = m.lock(ctx)
	}
	if err != nil {
		return 0, err
	}
	locked := time.Now()
	precise.SleepUntil(locked.Add(serviceWork))
	worked := time.Since(locked)
	err = m.unlock(ctx)
	return time.Since(began) - worked, err
}

// total returns the report since the start of the process.
func (h *handler) total() report {
	h.mu.Lock()
	defer h.mu.Unlock()
	return report{clientCPU(), allocations(), h.latencies}
}
