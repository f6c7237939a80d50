package redlockbackend

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/internal/lib/redisnode"
)

// Inspect returns the holder on which a majority of the nodes agrees.
func (d *redlockDriver) Inspect(ctx context.Context, name string) (driver.Info, error) {
	v, err := d.holder(ctx, "inspect", name)
	return v.Info(), err
}

var _ lease.Guesser = (*redlockDriver)(nil)

// Candidates implements lease.Guesser.
func (d *redlockDriver) Candidates(ctx context.Context, name string) ([]uint64, error) {
	values, err := d.readMajority(ctx, "inspect", name)
	return candidates(values, len(d.nodes), d.quorum), err
}

// Remove does the same as the holder's Release.
func (d *redlockDriver) Remove(ctx context.Context, name string, number uint64) error {
	v, err := d.holder(ctx, "force unlock", name)
	if err != nil {
		return err
	}
	if v.Owner == "" || v.Number != number {
		return driver.ErrNotHeld
	}
	owner, text, _ := strings.Cut(v.Owner, ".")
	try, err := strconv.ParseUint(text, 10, 64)
	if err != nil || owner == "" {
		return redisnode.Conflict(d.layout.Lock(name))
	}
	l := d.NewLock(driver.Request{Name: name, Owner: owner, TTL: v.TTL}).(*lock)
	l.try = try
	for i := range l.nodes {
		l.nodes[i].unresolved = 1 // a request of the holder may still arrive
	}
	d.mu.Lock()
	d.forced = true
	d.mu.Unlock()
	return l.Release(ctx)
}

// holder returns the value of the lock key on a majority of the nodes, or the zero Value if
// the lock is free. op names the operation in the error.
func (d *redlockDriver) holder(ctx context.Context, op, name string) (redisnode.Value, error) {
	values, err := d.readMajority(ctx, op, name)
	return merge(values, len(d.nodes), d.quorum), err
}

// readMajority returns the values of the try that has a majority of the nodes, or none if the lock is free.
func (d *redlockDriver) readMajority(ctx context.Context, op, name string) ([]redisnode.Value, error) {
	has := make(map[string][]redisnode.Value) // by owner
	var most []redisnode.Value                // those of the owner with the most nodes
	answers, free := 0, 0
	failed := decide(ctx, d, d.longTimeout(), func(ctx context.Context, n *node) (redisnode.Value, error) {
		return redisnode.Read(ctx, n.c, d.layout.Lock(name))
	}, func(_ *node, v redisnode.Value) {
		if answers++; v.Owner == "" {
			free++
		} else if has[v.Owner] = append(has[v.Owner], v); len(has[v.Owner]) > len(most) {
			most = has[v.Owner]
		}
	}, func() bool {
		if len(most) >= d.quorum {
			return len(candidates(most, len(d.nodes), d.quorum)) > 1
		}
		return len(most)+len(d.nodes)-answers >= d.quorum
	})
	switch {
	case len(most) >= d.quorum:
		return most, nil
	case len(most)+len(failed) < d.quorum: // free, whatever the failed nodes have
		return nil, nil
	}
	agreed := max(len(most), free)
	return nil, d.noQuorum(op, agreed, len(d.nodes)-len(failed)-agreed, failed)
}

// merge combines the values that a majority of n nodes has for one try. It returns the zero
// Value if no majority has accepted a number for the try: then nobody holds the lock.
//
// Of two candidates it returns the larger one, which is from the second round unless a clock is wrong.
func merge(values []redisnode.Value, n, quorum int) redisnode.Value {
	numbers := candidates(values, n, quorum)
	if len(numbers) == 0 {
		return redisnode.Value{}
	}
	v := values[0]
	v.Number = slices.Max(numbers)
	for _, o := range values {
		if o.Since.Before(v.Since) { // a node that got the lock back has a later time
			v.Since = o.Since
		}
	}
	return v
}

// candidates returns the numbers that a majority of n nodes can have accepted for the try of values.
//
// The number of the lock is the one that a majority has accepted. Other nodes may have 0 or, after a
// second round, the number from the first round. So there can be two candidates if values are missing.
func candidates(values []redisnode.Value, n, quorum int) (numbers []uint64) {
	accepted := make(map[uint64]int)
	for _, v := range values {
		accepted[v.Number]++
	}
	missing := n - len(values)
	for number, nodes := range accepted {
		if number != 0 && nodes+missing >= quorum {
			numbers = append(numbers, number)
		}
	}
	return numbers
}
