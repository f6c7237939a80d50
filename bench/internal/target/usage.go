package target

import (
	"os"
	"time"

	"example.com/distlock/internal/harness/testbed"
)

// A Usage is what one step has cost, summed over all servers.
type Usage struct {
	Took, ClientCPU, ServerCPU time.Duration
	Requests, RoundTrips       int64 // a Redis pipeline is one round trip with many requests
}

// Measure calls f and returns what this process and the servers have used meanwhile.
func (t *Target) Measure(f func() error) (u Usage, err error) {
	before, pipelined := t.Requests(), t.pipelined.Load()
	client, server, start := testbed.ProcessCPU(os.Getpid()), testbed.ServerCPU(t.Servers), time.Now()
	if err := f(); err != nil {
		return u, err
	}
	u.Took = time.Since(start)
	u.ClientCPU, u.ServerCPU = testbed.ProcessCPU(os.Getpid())-client, testbed.ServerCPU(t.Servers)-server
	u.Requests = t.Requests() - before
	u.RoundTrips = u.Requests - (t.pipelined.Load() - pipelined)
	return u, nil
}
