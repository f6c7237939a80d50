package conformance_test

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/driver"
)

var plantedUnderLoad = []plantedFault{
	{"callers take turns to reconnect", "load/recovers-from-an-outage", broken(reconnectInTurns)},
	{"a failed check is final", "load/starts-in-an-outage", brokenDriver(polling, func(d driver.Driver) driver.Driver {
		return &checksOnce{Driver: d}
	})},
	{"grants a held lock", "load/burst-on-a-held-lock", broken(func(f *faults) { f.acquire = grantAnyway })},
	{"a release does nothing", "load/short-release-timeout", broken(releaseNothing)},
}

// reconnectInTurns connects anew after a request has failed. It does so with the context of the caller
// that has waited longest, which has the least time left.
func reconnectInTurns(f *faults) {
	connected := make(chan bool, 1)
	connected <- true
	f.acquire = func(ctx context.Context, l *faultyLock) (uint64, error) {
		ok := <-connected
		if !ok {
			select {
			case <-time.After(900 * time.Millisecond):
				ok = f.Check(ctx) == nil
			case <-ctx.Done():
			}
		}
		if connected <- ok; !ok {
			return 0, errors.New("not connected")
		}
		number, err := l.Lock.Acquire(ctx)
		if err != nil {
			<-connected
			connected <- false
		}
		return number, err
	}
}

// checksOnce never connects if its first try has timed out.
type checksOnce struct {
	driver.Driver
	err error
}

func (d *checksOnce) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	if d.err == nil {
		d.err = d.Driver.Check(ctx)
	}
	return d.err
}
