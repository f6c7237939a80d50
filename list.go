package distlock

import (
	"context"
	"iter"
	"time"

	"example.com/distlock/driver"
)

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
	type page struct {
		items []D
		more  bool
	}
	var badPrefix error
	if prefix != "" {
		badPrefix = checkName("prefix", prefix)
	}
	return func(yield func(T, error) bool) {
		var next driver.Pager[D]
		for more := true; more; {
			p, err := inspect(ctx, c, "list", prefix, badPrefix, func(ctx context.Context, d driver.Lister) (p page, err error) {
				if next == nil {
					next = begin(d, prefix)
				}
				p.items, p.more, err = next(ctx)
				return p, err
			})
			if err != nil {
				var none T
				yield(none, err)
				return
			}
			for _, item := range p.items {
				if !yield(convert(item), nil) {
					return
				}
			}
			more = p.more
		}
	}
}
