package redlockbackend

import (
	"context"
	"strconv"
	"strings"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/redisnode"
)

// Inspect returns the holder on which a majority of the nodes agrees.
func (d *redlockDriver) Inspect(ctx context.Context, name string) (driver.Info, error) {
	v, err := d.holder(ctx, "inspect", name)
	return v.Info(), err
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
	}, func() bool { return len(most) < d.quorum && len(most)+len(d.nodes)-answers >= d.quorum })
	switch {
	case len(most) >= d.quorum:
		return merge(most, len(d.nodes), d.quorum), nil
	case len(most)+len(failed) < d.quorum: // free, whatever the failed nodes have
		return redisnode.Value{}, nil
	}
	agreed := max(len(most), free)
	return redisnode.Value{}, d.noQuorum(op, agreed, len(d.nodes)-len(failed)-agreed, failed)
}

// merge combines the values that a majority of n nodes has for one try. It returns the zero
// Value if no majority has accepted a number for the try: then nobody holds the lock.
//
// The number of the lock is the one that a majority has accepted. Other nodes may have 0 or,
// after a second round, the number from the first round. Some values may be missing, so
// merge looks for numbers that a majority can have accepted. If there are two, it returns
// the larger one, which is from the second round unless a clock is wrong.
func merge(values []redisnode.Value, n, quorum int) redisnode.Value {
	v := values[0]
	v.Number = 0
	accepted := make(map[uint64]int)
	for _, o := range values {
		accepted[o.Number]++
		if o.Since.Before(v.Since) { // a node that got the lock back has a later time
			v.Since = o.Since
		}
	}
	missing := n - len(values)
	for number, nodes := range accepted {
		if nodes+missing >= quorum {
			v.Number = max(v.Number, number)
		}
	}
	if v.Number == 0 {
		return redisnode.Value{}
	}
	return v
}
