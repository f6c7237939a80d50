package driver

import (
	"context"
	"time"
)

// A Lister is a Driver that can list its locks and marks, and remove a mark. It needs the
// capabilities Inspect and Marks.
//
// A list has each name at most once, in any order. It need not be a snapshot, but it must contain
// everything that exists from its first page to its last. It skips data that distlock did not write.
//
// distlock.Repeat sets one mark again and again, and lists it by its whole name to read the latest metadata.
type Lister interface {
	Driver

	// Locks lists the held locks whose names begin with prefix. It sends no request.
	Locks(prefix string) Pager[Entry]

	// Marks lists the marks whose names begin with prefix, and which Marker.Marked would report. It
	// sends no request.
	Marks(prefix string) Pager[Mark]

	// Forget removes the mark of a name, and reports whether there was one. Once it has returned
	// without an error, Marker.Marked must not see that mark any more.
	Forget(ctx context.Context, name string) (found bool, err error)
}

// A Pager returns the next page of a list, and whether more pages follow. A page may be empty. Keep
// its requests small, so that other clients need not wait for them.
//
// distlock makes one call at a time, and none after an error. It may stop at any page, so a Pager
// must hold nothing that needs closing.
type Pager[T Entry | Mark] func(ctx context.Context) (page []T, more bool, err error)

// An Entry is a lock in a list.
type Entry struct {
	Name string
	Info
}

// A Mark says that the job of a name is done.
type Mark struct {
	Name     string
	Metadata string    // Request.Metadata of the owner that has set the mark
	Expires  time.Time // roughly; zero if unknown
}
