// Package driver defines the interface that a lock backend implements.
//
// Programs use package distlock. A driver sends requests to one kind of server. distlock
// does the rest: waiting, renewal, deadlines, lost locks, retries, cleanup after lost
// replies, and re-entry.
//
// # Writing a driver
//
// Read the source of package membackend first, beginning with driver.go and lock.go. It is a
// small, complete driver, and its comments say which rule of this package each part meets.
//
// Implement [Driver] and [Lock]. They have seven short methods, and none needs more than
// one request to the server. With a SQL table that has the columns name, owner, number and
// expires:
//
//   - Acquire inserts the row. If the row exists, Acquire updates it, but only if the row
//     has expired or belongs to the same owner.
//   - Renew updates expires if name and owner match and the row has not expired.
//   - Release deletes the row if name and owner match.
//
// Give each new owner the next number of a sequence that does not restart when the row is
// deleted. Draw the number only while no other Acquire for the name can run. An INSERT alone does
// not ensure that: it computes its values first, and a rival can acquire and release the lock
// with a larger number before the row is written. SQLite has only one writer at a time, so
// the example below is safe. Package pgbackend shows how to do it on PostgreSQL.
//
// Then create a Client from the driver:
//
//	func New(db *sql.DB, opts ...distlock.Option) (*distlock.Client, error) {
//		return distlock.New(&sqlDriver{db}, opts...)
//	}
//
// This backend is complete: waiters poll until the lock is free. Optional interfaces make
// it better. membackend has all of them except Notifier, Poller, SessionDriver and Warner:
//
//   - [Notifier], if the server can announce releases
//   - [Queuer] or [Poller], if the server can keep a queue of waiters
//   - [BatchRenewer], if one request can renew many locks
//   - [SessionDriver], if the server has sessions that carry many locks, as etcd and
//     ZooKeeper do
//   - [Sharer], if the queue can let several owners hold a lock
//   - [Marker], if the server can store that a job is done
//   - [Inspector], to show operators who holds a lock
//   - [Extender], if any client can lengthen a lock
//   - [Lister], to show them all locks and marks
//   - [Warner], to report dangerous settings of the server
//
// # URL, tests and benchmark
//
// Give the driver a URL scheme, and open it from a [Config]:
//
//	func init() { distlock.Register("mystore", open) }
//
//	func open(ctx context.Context, c driver.Config) (driver.Driver, error) {
//		client, err := mystore.NewClient(c.URL, mystore.WithDialer(c.Dial))
//		return &myDriver{client, c.Prefix}, err
//	}
//
// Programs can then pass mystore://host to distlock.Open. With the same URL, conformance.RunURL tests the driver,
// also with partitions and delays, and bench.Run gives it a column in the comparison.
//
// # Rules
//
// The server measures the TTL. It must keep a lock for at least one TTL after it has
// received the last Acquire or Renew. distlock counts the TTL from the moment before it
// calls the driver, so the holder stops before the lock expires. Therefore each call of
// Acquire and Renew must send a request. Never answer from an earlier reply.
//
// Replies get lost. A request may have succeeded although its caller saw an error, and it
// may reach the server late. So write requests that can be repeated, and that check the
// owner before they change anything.
//
// Success needs a positive reply. Match the reply that means acquired, renewed, released or
// marked. An empty, short or unknown reply is an error, even if the client library reports none.
//
// A "no" needs proof too. After a HeldError, an ErrNotHeld or a false from Marked, the caller
// skips, stops or repeats its work. So give these answers only from current data, not from a
// replica, a cache or a server that may have been replaced. A HeldError needs an owner that
// holds the lock or has a place in its queue. If contenders can all give way, a rival's unfinished
// attempt is no proof. Without proof, return another error. Only a waiter (Request.Waits) may get
// a HeldError without proof, since it asks again.
//
// Of several contenders for a free lock, one must get it, in all but rare cases. Apart from that,
// a driver need not retry. It returns the error, and distlock tries again.
//
// Methods return soon after ctx is done. If the client library cannot do that, a method may
// return late: distlock does not wait for it, and releases the lock if the call has
// acquired it.
//
// A driver may run goroutines for a connection or a session, but not for each lock or each
// waiter.
package driver

import (
	"context"
	"errors"
	"fmt"
	"time"
)

var (
	// ErrHeld reports that another owner holds the lock. A HeldError matches it.
	ErrHeld = errors.New("distlock: lock is held")

	// ErrNotHeld reports that the lock, the place in the queue or the session no longer
	// exists. Return it only if the server says so, never for a network error.
	ErrNotHeld = errors.New("distlock: lock is not held")

	// ErrLogin reports that one side has refused the other's password or certificate. Wrap it in a
	// PermanentError. If the server has accepted the Client before, the secret may just be being
	// replaced, so distlock.Client.Lock retries for a TTL.
	ErrLogin = errors.New("login refused")
)

// A HeldError reports that another owner holds the lock. Fill in the fields that the
// server's reply contains. Do not send another request to fill in the rest.
type HeldError struct {
	Remaining time.Duration // time until the lock expires if it is not renewed; 0 if unknown
	Metadata  string        // Request.Metadata of the owner; empty if unknown
}

func (e *HeldError) Error() string {
	if e.Metadata == "" {
		return ErrHeld.Error()
	}
	return fmt.Sprintf("%v by %.1024q", ErrHeld, e.Metadata) // only foreign data is longer
}

func (e *HeldError) Unwrap() error { return ErrHeld }

// A PermanentError wraps an error that retrying cannot fix, such as wrong credentials, a
// missing permission, or a server that is too old. Its text should say what is wrong.
// distlock.Client.Lock returns the error at once instead of retrying. A lock that is
// already held is not affected: distlock keeps trying to renew it. See also ErrLogin.
//
// Some of these errors can pass while the program runs, as when a table is restored or a
// callback supplies a new password. A Driver may report them with an optional method, which
// sends no request:
//
//	MayRecover(err error) bool
//
// If it returns true and Check has succeeded before, distlock.Repeat and distlock.Lead keep
// trying. For ErrLogin and the files of a Config, they do so without this method.
type PermanentError struct{ Err error }

func (e *PermanentError) Error() string { return e.Err.Error() }
func (e *PermanentError) Unwrap() error { return e.Err }

// Capabilities describe what a backend can do. They never change. The conformance suite
// tests most of these claims, and also fails a backend that can do more than it claims.
type Capabilities struct {
	Backend        string        // name in errors and events, such as "redis"
	Fencing        bool          // numbers increase from owner to owner; see Lock.Acquire
	FIFO           bool          // waiters get the lock in order of arrival; needs a Queuer or Poller
	SharedSession  bool          // one session carries many locks; true for a SessionDriver
	LockTTL        bool          // locks of one Client may have different TTLs
	Push           bool          // the server wakes waiters; true for a Queuer or Notifier
	Inspect        bool          // true for an Inspector
	Marks          bool          // true if each Lock is a Marker
	List           bool          // true for a Lister
	Sharing        bool          // true for a Sharer
	MinTTL         time.Duration // shortest TTL; choose it well above the duration of a slow request
	MaxTTL         time.Duration // longest TTL; 0 means no limit
	TTLQuantum     time.Duration // distlock rounds TTLs up to a multiple of it
	RenewalsPerTTL int           // how often distlock renews a lock in one TTL; a value below 3 means 3

	// Prompt promises that Acquire, Enqueue, Wait, Poll and Release always return soon after
	// their context is done. Then distlock calls them without a goroutine to guard the call.
	Prompt bool

	// LocksPerSession limits how many locks and waiters one session carries. For more, distlock
	// opens more sessions. 0 means no limit.
	LocksPerSession int
}

// A Driver acquires locks on one server or cluster. Several goroutines may call its methods
// at once.
//
// If the driver implements fmt.Stringer, String returns the server's address. distlock
// then names the server in the error of a call that does not return.
type Driver interface {
	// Capabilities returns the same value each time. It sends no request.
	Capabilities() Capabilities

	// Check asks the server whether it can be used: whether its version is new enough, and
	// whether the client has the permissions that it needs. Check may also create what the
	// driver needs at the server, such as a table. distlock calls Check before the first
	// lock, and again until it has succeeded once. If a call takes more than 2 s, another may
	// start beside it.
	Check(ctx context.Context) error

	// NewLock returns the handle for one attempt to acquire a lock. It sends no request.
	NewLock(r Request) Lock

	// Close stops everything that the driver runs in the background. After Close, distlock
	// calls only the stop functions of subscriptions.
	//
	// Close must release no lock, and leave a session to expire unless its End was called: work
	// may still be running under such a lock.
	Close(ctx context.Context) error
}

// A Request describes one attempt to acquire a lock.
type Request struct {
	Name     string        // valid UTF-8 of 1 to 512 bytes; escape what the server rejects
	Owner    string        // unique for this attempt: 22 letters, digits, "-" and "_"
	TTL      time.Duration // within the limits of Capabilities
	Metadata string        // stored with the lock, for people

	// Waits is true if the caller tries again after a HeldError, and false for TryLock. If it
	// is true, the driver may refuse a lock that another owner is probably about to get. It must
	// then set a short HeldError.Remaining.
	Waits bool

	// Session is the session that carries the lock. It is nil unless the driver is a
	// SessionDriver.
	Session Session

	// Lost tells distlock that the server has taken the lock away. Call it if the server
	// announces this: then the holder learns of the loss before its next renewal. It is
	// never nil and does not block. Any goroutine may call it, with any mutex held, even
	// before Acquire has returned.
	Lost func(reason error)
}

// A Lock is one attempt to acquire a lock and, once granted, the lock itself.
//
// distlock never calls Acquire and Release at the same time: it waits until one call has
// returned before it makes the next. Calls of Renew may overlap with them and with each
// other.
type Lock interface {
	// Acquire asks for the lock once. If another owner holds the lock, Acquire returns a
	// *HeldError and does not wait.
	//
	// The number orders the owners of a lock: each owner gets a larger number than all
	// owners before it. distlock makes the fencing token from it. The number is between 1
	// and 1<<58-1, or 0 if the backend does not claim Fencing.
	//
	// What distlock does next depends on the error:
	//
	//   - *HeldError: the attempt must have left nothing at the server. distlock does not
	//     use the Lock again.
	//   - *PermanentError: distlock calls Release only if an earlier call had an unknown
	//     outcome.
	//   - ErrNotHeld: the server has ended Request.Session. distlock treats all locks of
	//     the session as lost, so never return ErrNotHeld for another reason.
	//   - Any other error: the outcome is unknown. distlock calls either Release, or
	//     Acquire again. If the earlier call has acquired the lock, the second Acquire
	//     must succeed too. Unless a session carries it, the lock must then have its full
	//     TTL again.
	Acquire(ctx context.Context) (number uint64, err error)

	// Renew extends the lock by its full TTL. It returns ErrNotHeld if the owner no longer
	// has the lock. distlock does not call it for a lock on a session.
	Renew(ctx context.Context) error

	// Release releases the lock and removes everything that the attempt has left at the
	// server. Once Release has returned nil or ErrNotHeld, a request that was sent earlier
	// must not acquire the lock any more. If the server cannot refuse such a late request,
	// let Acquire wait for its reply even after ctx is done. Then only a request that has
	// failed can arrive late, and it may block the name for at most one TTL.
	//
	// After an error distlock calls Release again, since the reply may have been lost. If
	// the lock no longer exists, return nil if an earlier call of Release may have removed
	// it. Otherwise return ErrNotHeld: the lock was lost before.
	Release(ctx context.Context) error
}

// A Queuer is a Lock whose waiters form a queue at the server. distlock.Client.Lock calls
// Enqueue and then Wait instead of Acquire. TryLock still calls Acquire.
type Queuer interface {
	Lock

	// Enqueue joins the queue. If the queue is empty and the lock is free, it grants the
	// lock at once. Otherwise the place in the queue has the TTL of the lock: Renew extends
	// it, and Release removes it. Errors mean the same as those of Acquire, and Enqueue can
	// be repeated in the same way.
	Enqueue(ctx context.Context) (number uint64, granted bool, err error)

	// Wait returns when the lock is granted to this place in the queue. ErrNotHeld means
	// that the place no longer exists; the session may still exist. After any error
	// distlock calls either Release, or Wait again.
	Wait(ctx context.Context) (number uint64, err error)
}

// A Poller is a Lock whose waiters keep their places in the server's queue by polling. It suits
// servers that do not act when a lock expires, such as Redis. distlock.Client.Lock calls Poll
// instead of Acquire. TryLock still calls Acquire. If the driver is a Notifier, it needs to
// notify only the first waiter. Otherwise it can set a short HeldError.Remaining to make that waiter
// poll sooner. Without FIFO, the place may come only with the second Poll. With neither FIFO nor Push,
// distlock.Repeat and distlock.Lead call Acquire.
type Poller interface {
	Lock

	// Poll is like Acquire, but after a *HeldError the owner has a place in the queue. distlock
	// then calls either Release, which removes the place, or Poll again: after a notification,
	// after HeldError.Remaining, or after about a second, whichever is first. The server should
	// remove a place that has missed several polls. After ErrNotHeld, distlock starts again
	// with a new owner.
	Poll(ctx context.Context) (number uint64, err error)

	// Granted reports whether a notification has said that the owner now has the lock. That
	// saves the next Poll. Granted sends no request, and may always return false.
	//
	// distlock counts the TTL from the start of the latest Poll. So Granted must ignore a
	// notification unless the server has granted the lock after it received that Poll.
	Granted() (number uint64, ok bool)
}

// A Marker is a Lock that can mark its name as done, for distlock.Once. The mark is stored at
// the server and outlives the lock, its session and the client.
//
// distlock calls these methods while it holds the lock, and repeats them after network errors.
// Like those of Renew, the calls may overlap with others.
type Marker interface {
	Lock

	// Marked reports whether the name is marked. It must see every mark that an earlier
	// owner of the lock has set. If there is none, and the server is known to refuse Mark,
	// Marked should return an error, so that the job does not start.
	Marked(ctx context.Context) (bool, error)

	// Mark marks the name as done for the time keep, at least a second, or a little longer.
	// If the owner no longer has the lock, Mark changes nothing and returns ErrNotHeld.
	Mark(ctx context.Context, keep time.Duration) error
}

// A Notifier is a Driver whose server announces releases. Without notifications, waiters
// poll more often.
type Notifier interface {
	Driver

	// Subscribe starts to listen for releases of the lock called name, and returns when the
	// driver is listening. stop ends the subscription.
	//
	// The channel receives a value after each release. It also receives one after each gap
	// in which a release may have been missed, such as a lost connection. The driver
	// replaces lost connections itself. A lost notification delays waiters, but is not
	// dangerous.
	//
	// distlock uses one subscription per name at a time, but may start the next one before
	// it has stopped the last one. If Subscribe fails, waiters poll, and distlock calls it
	// again later.
	Subscribe(ctx context.Context, name string) (released <-chan struct{}, stop func(), err error)
}

// A BatchRenewer is a Driver that renews many locks in one request. distlock still uses Lock.Renew for a
// single renewal that a caller waits for.
type BatchRenewer interface {
	Driver

	// RenewAll renews up to 100 locks. The result has one error per lock, in the same
	// order, with the meaning that it has for Lock.Renew.
	RenewAll(ctx context.Context, locks []Lock) []error
}

// A Warner is a Driver that reports problems that do not stop locks from working, such as a
// server setting that endangers them. distlock logs these warnings.
type Warner interface {
	Driver

	// OnWarning is called once, before all other methods except Capabilities. The driver
	// may call warn from any goroutine until Close has returned.
	OnWarning(warn func(error))
}

// An Inspector is a Driver that can show who holds a lock, and take the lock away from its
// holder. It needs Fencing.
//
// distlock also calls Inspect, or the Holders of a Sharer, while a lock has a fixed lease, and takes a
// missing holder for a loss. So return an error rather than data that may be old.
type Inspector interface {
	Driver

	// Inspect describes a lock. It returns the zero Info if the lock is free and has no waiters.
	Inspect(ctx context.Context, name string) (Info, error)

	// Remove releases the lock if the owner with this number holds it, and returns
	// ErrNotHeld otherwise. The next waiter gets the lock. If requests of the former owner
	// arrive later, they must not acquire the lock again.
	Remove(ctx context.Context, name string, number uint64) error
}

// An Extender is an Inspector that can lengthen a lock whose owner has gone, for distlock.Client.Extend. Its Inspect
// sets Info.Expires for such a lock.
type Extender interface {
	Inspector

	// Extend makes the server keep an exclusive lock for at least ttl from the start of the call, if the owner
	// with this number holds it. Otherwise it returns ErrNotHeld. Both answers need the same proof as those of
	// Lock.Renew. Extend never shortens a lock, even if its request arrives late, and never changes its number.
	//
	// ttl is a positive multiple of TTLQuantum, and at most MaxTTL. It may be below MinTTL.
	Extend(ctx context.Context, name string, number uint64, ttl time.Duration) error
}

// Info describes a lock at the server.
type Info struct {
	Number    uint64    // of the holder, or the smallest of several; 0 if the lock is free
	Metadata  string    // Request.Metadata of the holder
	Requested time.Time // when the holder asked for the lock; zero if unknown
	Expires   time.Time // roughly, unless the holder's lock is renewed or extended; zero if unknown
	Waiters   int       // length of the queue; 0 if there is none
	Sharers   int       // number of holders from Sharer.NewSharedLock
	Limit     int       // that of the sharers; 0 if there are none
}

// A SessionDriver is a Driver whose locks belong to sessions. One request renews all locks
// of a session, and they are lost together. distlock opens one session for each TTL in use,
// before the first lock that needs it, and more if Capabilities.LocksPerSession demands that.
// It ends a session that has had no locks for one TTL.
type SessionDriver interface {
	Driver

	// OpenSession starts a session. The server may grant a different TTL than the one
	// requested. If OpenSession returns a session after ctx is done, distlock still uses it
	// or ends it.
	OpenSession(ctx context.Context, ttl time.Duration) (Session, Expiry, error)
}

// A Session carries locks. distlock may call its methods and those of its locks at the same
// time.
type Session interface {
	// Renew extends the session and all its locks. It returns ErrNotHeld if the session has
	// ended. If a single lock is gone although the session still exists, report that with
	// Request.Lost.
	Renew(ctx context.Context) (Expiry, error)

	// End ends the session and all its locks. It returns nil if the server has ended the
	// session. After End has returned, the driver must not extend the session any more,
	// even if the server cannot be reached.
	//
	// After an error distlock calls End again for about one TTL, and then leaves the
	// session to expire. After End, Renew and the methods of the session's locks may fail
	// with any error.
	End(ctx context.Context) error
}

// Expiry says how long the server keeps a session that is not renewed.
type Expiry struct {
	// From is the start of the TTL on the local clock. Read the clock just before you send
	// the request that opens or renews the session, not when the reply arrives. Otherwise
	// the server could give a lock to somebody else before its holder stops.
	From time.Time
	TTL  time.Duration
}
