package distlock

import (
	"context"
	"errors"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/lib/core/lease"
	"example.com/distlock/internal/lib/core/task"
	"example.com/distlock/internal/lib/share"
)

// Info describes a lock at the server. If the lock is shared, "the holder" is the one with the
// smallest token, which is usually the oldest. [Client.Holders] returns them all.
type Info struct {
	Held      bool
	Token     Token     // of the holder; after hand-offs, of the first one (see WithHandOff)
	Metadata  string    // of the holder; see WithMetadata
	Requested time.Time // when the holder asked for the lock; it may have waited since then
	Waiters   int       // in the server's queue, where goroutines of one Client may count as one; 0 on Redlock
	Sharers   int       // holders with Shared or WithLimit; 0 if the lock is exclusive or free
	Limit     int       // of these holders; 0 with Shared
}

func infoOf(i driver.Info) Info {
	if i.Number == 0 {
		return Info{Waiters: i.Waiters}
	}
	if i.Limit == share.Unlimited {
		i.Limit = 0
	}
	return Info{
		Held: true, Token: Token(i.Number << reservedBits), Metadata: i.Metadata, Requested: i.Requested,
		Waiters: i.Waiters, Sharers: i.Sharers, Limit: i.Limit,
	}
}

// Inspect returns who holds the lock called name, without acquiring it. It does not
// retry after an error, and takes at most 5 s.
func (c *Client) Inspect(ctx context.Context, name string) (Info, error) {
	i, err := inspect(ctx, c, "inspect", name, checkName("Name", name), func(ctx context.Context, d driver.Inspector) (driver.Info, error) {
		return d.Inspect(ctx, name)
	})
	if err != nil {
		return Info{}, err
	}
	return infoOf(i), nil
}

// Holders is like [Client.Inspect], but returns an Info for each holder of a shared lock, with its
// Token, Metadata and Requested. The smallest token comes first. A free lock has no holders.
func (c *Client) Holders(ctx context.Context, name string) ([]Info, error) {
	all, err := inspect(ctx, c, "inspect", name, checkName("Name", name), func(ctx context.Context, d driver.Inspector) ([]driver.Info, error) {
		return lease.Holders(ctx, d, name)
	})
	var holders []Info
	for _, info := range all {
		if info.Number != 0 {
			holders = append(holders, infoOf(info))
		}
	}
	return holders, err
}

// ForceUnlock takes the lock called name away from the holder with this token, in whichever
// process it runs. The next waiter then gets the lock. [Client.Inspect] returns the token.
// If that holder no longer has the lock, the error matches ErrNotHeld. The low five bits of the
// token do not matter; see [WithHandOff]. The other holders of a shared lock keep it.
//
// The holder may not notice the loss for a third of its TTL or fixed lease,
// when somebody else may already have the lock. So first make sure that the holder has
// stopped, or that the database refuses its late writes (see [Lock.Token]).
func (c *Client) ForceUnlock(ctx context.Context, name string, token Token) error {
	_, err := inspect(ctx, c, "force unlock", name, checkName("Name", name), func(ctx context.Context, d driver.Inspector) (struct{}, error) {
		if token.number() == 0 { // as Inspect returns it for a free lock
			return struct{}{}, ErrNotHeld
		}
		return struct{}{}, d.Remove(ctx, name, token.number())
	})
	h := c.queues.Holder(name, func(h *holder) bool { return h.token.number() == token.number() })
	if h != nil && (err == nil || errors.Is(err, ErrNotHeld)) {
		h.revoke(nil) // this process need not wait for the next renewal
	}
	return err
}

// inspect checks the server if that has not been done yet, and then calls f once with the
// driver, which must be a D. badName is what is wrong with name, if anything.
func inspect[D driver.Driver, T any](ctx context.Context, c *Client, op, name string, badName error, f func(context.Context, D) (T, error)) (T, error) {
	v, err := func() (none T, err error) {
		c.tasks.Add()
		defer c.tasks.Done()
		d, ok := c.d.(D)
		switch {
		case c.tasks.Closing():
			return none, ErrClosed
		case badName != nil:
			return none, badName
		case !ok:
			return none, ErrUnsupported
		case ctx.Err() != nil:
			return none, contextError(ctx)
		}
		request := c.tasks.Request(ctx, time.Now().Add(task.MaxCall))
		defer request.Cancel()
		var v T
		if err = c.check.run(request, time.Now()); err == nil {
			_, err = c.tasks.Call(request, func(ctx context.Context) (err error) {
				v, err = f(ctx, d)
				return err
			})
		}
		switch {
		case err == nil:
			return v, nil
		case ctx.Err() != nil:
			return none, newWaitError(contextError(ctx), err)
		case request.Err() != nil:
			return none, newWaitError(request.Err(), err)
		}
		return none, classify(err)
	}()
	if err != nil {
		if c.tasks.Closing() {
			err = ErrClosed
		}
		err = &Error{Op: op, Backend: c.caps.Backend, Name: name, Err: err}
	}
	return v, err
}
