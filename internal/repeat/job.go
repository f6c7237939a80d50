// Package repeat decides what a replica of distlock.Repeat does while it holds the job's lock: which period to run,
// which to skip, and when to try again. It reaches the server only through a [Lock]. Start at [Job.Visit].
package repeat

import (
	"cmp"
	"context"
	"errors"
	"time"

	"example.com/distlock/internal/jobrecord"
)

const (
	// MaxAbsence limits the time between looks at the record, so that it soon has the schedule that remains after a deploy.
	MaxAbsence = 5 * time.Minute
	// MaxKeep is a limit for the life of a mark that all servers allow.
	MaxKeep = 100 * 365 * 24 * time.Hour
	// MaxSuffix is the length of the longest suffix that a Lock gets.
	MaxSuffix = len("/2006-01-02T15:04:05.999999999Z" + newSuffix)

	saveTimeout = 5 * time.Second // for the outcome of an attempt, after a shutdown
)

// Errors that the root package uses too.
var (
	ErrNoList   = errors.New("the driver cannot list marks, so it cannot read the record of a job")
	ErrShutdown = errors.New(jobrecord.Interrupted)
)

// A Lock is the held lock of a job. A suffix is added to the job's name.
type Lock interface {
	Err() error
	Context(context.Context) context.Context
	Holder() string // the lock's metadata

	ReadMark(ctx context.Context, suffix string, read func(Mark) error) error
	SetMark(ctx context.Context, suffix string, keep time.Duration, text string) error
	Reserve(ctx context.Context, suffix string) (Reservation, error)

	Work(suffix string, f func() error) error      // reports the start and the end of f
	Call(ctx context.Context, due time.Time) error // calls the job's function

	Warn(suffix string, err error)
	Skipped(suffix string, err error)
	LastSuccess(at time.Time)
}

// A Mark is what the server keeps under one name.
type Mark interface {
	Exists(context.Context) (bool, error)
	Metadata(context.Context) ([]string, error) // of each copy; the error may match ErrNoList
	Peek(context.Context) ([]string, error)     // like Metadata, but after ReadMark has returned, and without retries
}

// A Reservation is the lock of a period, which is held during a run. Setting a mark takes the lock of its name, and a
// server in quarantine grants none. With a Reservation, a run that outlasts a restart of the server can still be marked.
type Reservation interface {
	Carry(context.Context) context.Context // adds the lock to a context, which does not end with it
	MarkDone(ctx context.Context, keep time.Duration) error
	Release() // may be called again, and concurrently
}

// A Job is what one call of Repeat remembers between its visits.
type Job struct {
	schedule    Schedule
	maxAttempts int
	clock       func() time.Time

	started time.Time
	checked bool             // the schedule, for daylight saving time
	settled time.Time        // the periods until then are settled; zero until the server has said so
	known   jobrecord.Record // as last read or written
	last    outcome          // of this replica's last attempt
	unsaved bool             // the record lacks that outcome
	idle    *visit           // the last one, if it has left nothing to do before the next period

	waitsAfter jobrecord.Attempt // the last one that this replica has found failed
	waitsUntil time.Time
}

// since returns the time after which this replica knows that the periods of its schedule were due.
func (j *Job) since() time.Time { return cmp.Or(j.settled, j.started) }

func (j *Job) witnessed(due time.Time) bool { return due.After(j.since()) }

// Now reads the job's wall clock.
func (j *Job) Now() time.Time { return j.clock().UTC() }

// WithClock is a Schedule with which a test gives a replica another wall clock.
type WithClock struct {
	Schedule
	Now func() time.Time
}

// New returns a Job, or says what is wrong with s.
func New(s Schedule, maxAttempts int) (*Job, error) {
	j := &Job{schedule: s, maxAttempts: maxAttempts, clock: time.Now}
	if s, ok := s.(WithClock); ok {
		j.clock = s.Now
	}
	j.started = j.Now()
	if err := checkSchedule(s, j.started); err != nil {
		return nil, err
	}
	return j, nil
}
