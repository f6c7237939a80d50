package distlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// stopTime is the longest time that holders get to stop, unless WithSafetyMargin asks for more.
const stopTime = 5 * time.Second

// Close ends the Client. Holders lose their locks with ReasonClosed, which ends their contexts. Calls that wait for a
// lock return ErrClosed, and so do later ones.
//
// Close frees no lock under a running function of [Do], [Once], [Repeat], [Lead] or the like. It waits for these
// functions for 5 s, or for the time of [WithSafetyMargin] if that is longer. If one still runs then, as when it has
// called Close itself, its lock is left to expire after its TTL, and Close returns an error. A lock from Lock or TryLock
// is released at its Unlock, or after the safety margin.
//
// The releases then take at most as long as [WithReleaseTimeout] says. After that Close returns an error, and the
// server frees the remaining locks after their TTL. The same goes for the places of waiters in the server's queues.
//
// Before all this, Close stops the runs of Repeat, and lets jobs record how they have ended. That
// takes at most 2 s, which count towards the time for the releases.
func (c *Client) Close() error {
	if c.closing.CompareAndSwap(false, true) {
		defer close(c.closed)
		c.closeErr = c.shutDown()
	} else {
		<-c.closed
	}
	return c.closeErr
}

func (c *Client) shutDown() error {
	defer c.logLimit.endPeriod()
	began := time.Now()
	c.records.BeginClose()
	c.records.Wait(began.Add(min(c.cfg.releaseTimeout, defaultReleaseTimeout) / 5 * 2))
	left := c.cfg.releaseTimeout - time.Since(began)

	c.tasks.BeginClose() // all leases are lost, and their holders are told
	overrun := c.awaitWork()
	_, stopped, _ := c.cleanups.Pending()
	end := stopped.Add(left)
	c.tasks.Wait(end.Add(-c.cfg.releaseTimeout / 5)) // the rest is for closing the driver
	c.outbox.flush()
	unconfirmed := c.unconfirmed()
	c.tasks.EndClose() // send no more requests while the driver closes

	ctx, cancel := context.WithDeadline(context.Background(), end)
	defer cancel()
	_, err := c.tasks.Call(ctx, c.d.Close)
	if err = errors.Join(overrun, classify(errors.Join(unconfirmed, err))); err != nil {
		return &Error{Op: "close", Backend: c.caps.Backend, Err: err}
	}
	return nil
}

// awaitWork reports the losses, and waits for the functions of Do and the like. It returns an error if some go on.
func (c *Client) awaitWork() error {
	limit := max(time.Duration(c.cfg.margin), stopTime)
	until := time.Now().Add(limit)
	c.outbox.flush()
	names := c.cleanups.AwaitWork(until)
	if len(names) == 0 {
		return nil
	}
	err := fmt.Errorf("work has not stopped within %v, so Close leaves %s to expire; if the work needs longer, raise WithSafetyMargin", limit, listLocks(names))
	c.warn(context.Background(), err) // few programs look at the error of a deferred Close
	return err
}

// unconfirmed returns an error that names the locks whose release the server has not
// confirmed, or nil if there are none.
func (c *Client) unconfirmed() error {
	// A release whose first try fails moves from its queue to the cleanups. Read the queues first, or
	// one that moves just now would be missed.
	var firstTries []string
	c.queues.Each(func(name string, releasing bool) {
		if releasing {
			firstTries = append(firstTries, name)
		}
	})
	names, _, err := c.cleanups.Pending()
	names = append(names, firstTries...)
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("release of %s not confirmed: %w", listLocks(names), err)
}

// listLocks returns a short text for names, which it sorts.
func listLocks(names []string) string {
	slices.Sort(names)
	names = slices.Compact(names)
	const some = 5
	if n := len(names); n > some {
		return fmt.Sprintf("%d locks (such as %q)", n, names[:some])
	}
	return fmt.Sprintf("%q", names)
}
