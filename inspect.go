package distlock

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"time"

	"example.com/distlock/driver"
	"example.com/distlock/internal/core/lease"
	"example.com/distlock/internal/core/task"
	"example.com/distlock/internal/share"
)

// Info describes a lock at the server. If the lock is shared, "the holder" is the one with the
// smallest token, which is usually the oldest. [Client.Holders] returns them all.
type Info struct {
	Held      bool
	Token     Token     // of the holder; after hand-offs, of the first one (see WithHandOff)
	Metadata  string    // of the holder; see WithMetadata
	Requested time.Time // when the holder asked for the lock; it may have waited since then
	Expires   time.Time // roughly, unless the lock is renewed or extended; zero on ZooKeeper, and on etcd except for a hold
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
		Expires: i.Expires, Waiters: i.Waiters, Sharers: i.Sharers, Limit: i.Limit,
	}
}

// Inspect returns who holds the lock called name, without acquiring it. It does not
// retry after an error, and takes at most 5 s.
func (c *Client) Inspect(ctx context.Context, name string) (Info, error) {
	i, err := inspect(ctx, c, "inspect", name, checkName("Name", name), func(ctx context.Context, d driver.Inspector) (driver.Info, error) {
		return d.Inspect(ctx, name)
	})
	return infoOf(i), err
}

// Holders is like [Client.Inspect], but returns an Info for each holder of a shared lock, with its
// Token, Metadata, Requested and Expires. The smallest token comes first. A free lock has no holders.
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
// process it runs. That is also how a hold is released; see [Lock.Detach]. The next waiter then gets
// the lock. [Client.Inspect] returns the token.
// If that holder no longer has the lock, the error matches ErrNotHeld. The low five bits of the
// token do not matter; see [WithHandOff]. The other holders of a shared lock keep it.
// ForceUnlock does not retry. If you repeat it, ErrNotHeld can mean that the first call took effect.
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
// driver, which must be a D. badArgument is what is wrong with the arguments, if anything.
func inspect[D driver.Driver, T any](ctx context.Context, c *Client, op, name string, badArgument error, f func(context.Context, D) (T, error)) (T, error) {
	v, err := func() (none T, err error) {
		c.tasks.Add()
		defer c.tasks.Done()
		d, ok := c.d.(D)
		switch {
		case c.tasks.Closing():
			return none, ErrClosed
		case badArgument != nil:
			return none, badArgument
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

// An Entry is a lock in the result of [Client.Locks].
type Entry struct {
	Name string
	Info
}

// A Mark says that [Once] has done the job of a name.
type Mark struct {
	Name     string
	Metadata string    // of the caller that did the job; see WithMetadata
	Expires  time.Time // roughly when the server drops the mark; zero if unknown
}

// Locks lists the held locks whose names begin with prefix, in no particular order. The empty prefix
// selects all.
//
// Locks reads a page at a time, as the loop goes on, so the list is not a snapshot. It has every lock
// that is held all the while, and no name twice. Each page takes at most 5 s. An error ends the list.
//
// On Redis and Redlock, Locks walks through all keys of the server. It can miss locks without an error if a slot
// leaves and returns meanwhile, or if a server that refuses INFO is replaced.
func (c *Client) Locks(ctx context.Context, prefix string) iter.Seq2[Entry, error] {
	return paged(ctx, c, prefix, driver.Lister.Locks, func(e driver.Entry) Entry { return Entry{e.Name, infoOf(e.Info)} })
}

// Marks lists the marks of [Once] whose names begin with prefix, as [Client.Locks] lists locks. It includes those
// of [Repeat]: one for each period, and the job's record, whose name ends in "/.repeat".
func (c *Client) Marks(ctx context.Context, prefix string) iter.Seq2[Mark, error] {
	return paged(ctx, c, prefix, driver.Lister.Marks, func(m driver.Mark) Mark { return Mark(m) })
}

// Forget removes the mark of a name, so that [Once] runs its job again. It reports whether there
// was a mark. A job that is running still sets its mark when it is done.
//
// Forget does not retry after an error, and takes at most 5 s. After an error, the mark may or may
// not be gone. On Redlock, Forget fails unless all nodes answer.
func (c *Client) Forget(ctx context.Context, name string) (found bool, err error) {
	return inspect(ctx, c, "forget", name, checkName("Name", name), func(ctx context.Context, d driver.Lister) (bool, error) {
		return d.Forget(ctx, name)
	})
}

// paged yields the items of all pages.
func paged[D driver.Entry | driver.Mark, T Entry | Mark](
	ctx context.Context, c *Client, prefix string, begin func(driver.Lister, string) driver.Pager[D], convert func(D) T,
) iter.Seq2[T, error] {
	var badPrefix error
	if prefix != "" {
		badPrefix = checkName("prefix", prefix)
	}
	return func(yield func(T, error) bool) {
		var next driver.Pager[D]
		more := true
		for more {
			page, err := inspect(ctx, c, "list", prefix, badPrefix, func(ctx context.Context, d driver.Lister) (page []D, err error) {
				if next == nil {
					next = begin(d, prefix)
				}
				page, more, err = next(ctx) // nobody reads more after a late call
				return page, err
			})
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range page {
				if !yield(convert(item), nil) {
					return
				}
			}
		}
	}
}

// Watch reports who holds the lock called name: the present holder first, and then each
// change. Info.Held is false while nobody holds the lock. Watch asks the server about once a
// second, so it may miss holders that follow each other quickly.
//
//	for info, err := range client.Watch(ctx, "scheduler") {
//		log.Print(info.Metadata, info.Token, err)
//	}
//
// If the server does not answer, Watch reports the error once, and goes on when the server
// answers again. The loop ends when ctx ends, or after an error that retrying cannot fix.
func (c *Client) Watch(ctx context.Context, name string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		type state struct {
			token         Token
			sharers       int
			failed, final bool
		}
		var last *state
		var grace loginGrace
		for {
			info, err := c.Inspect(ctx, name)
			if ctx.Err() != nil {
				return
			}
			now := state{info.Token, info.Sharers, err != nil, grace.final(&c.check, c.cfg.ttl, err) || isRoutine(err)}
			if (last == nil || now != *last) && !yield(info, err) {
				return
			}
			last = &now
			if now.final || !task.Sleep(ctx, 3*time.Second/4+rand.N(time.Second/2)) {
				return
			}
		}
	}
}
