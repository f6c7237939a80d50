// Package jobrecord defines what the replicas of a periodic job tell each other, and operators. The record is the
// metadata of a mark; see docs/wire.md. It times the attempts of a job, but exclusion does not depend on it.
package jobrecord

import (
	"encoding/json"
	"strings"
	"time"
)

const (
	// Suffix turns the name of a job into that of its record.
	Suffix = "/.repeat"
	// NotRun is the metadata of the mark of a period that was not done.
	NotRun = "not run"

	maxBytes = 1024 // of metadata
)

// A Record is the state of a job. Only the holder of the job's lock changes it.
type Record struct {
	Version int64     `json:"version"` // grows with each change
	Created time.Time `json:"created"`
	Plan    Plan      `json:"plan,omitzero"`
	Attempt Attempt   `json:"attempt,omitzero"`
	Success Result    `json:"success,omitzero"` // the last one
	Failure Result    `json:"failure,omitzero"` // the last one
	Dropped time.Time `json:"dropped,omitzero"` // a period that a change of the schedule has left without a replica
	Skipped Series    `json:"skipped,omitzero"` // the last long one, whose periods were reported but need not have marks

	// Crashes counts the takeovers whose result has not arrived later either. A success resets it, and so does a
	// period without a takeover.
	Crashes int `json:"crashes,omitzero"`
}

// A Plan is the period that was present at the time At, by the schedule of the latest replica to hold the job's lock.
type Plan struct {
	Start time.Time `json:"start,omitzero"` // zero before the first period
	End   time.Time `json:"end,omitzero"`   // zero in the last period
	At    time.Time `json:"at"`
}

// A Series is a number of periods that follow each other.
type Series struct {
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	Count int       `json:"count"`
}

// An Attempt is the latest call of the job's function for a period that is not settled.
type Attempt struct {
	Period  time.Time `json:"period"`
	Number  int       `json:"number"` // from 1
	Began   time.Time `json:"began"`
	By      string    `json:"by"`               // the metadata of the job's lock
	Running bool      `json:"running,omitzero"` // it has no result yet
	Retry   time.Time `json:"retry,omitzero"`   // the earliest time of the next attempt

	Takeovers int `json:"takeovers,omitzero"` // attempts of this period that have lost the job's lock without a result
}

// Is reports whether a and b are the same attempt.
func (a Attempt) Is(b Attempt) bool { return a.Number == b.Number && a.Began.Equal(b.Began) }

// A Result says how an attempt has ended.
type Result struct {
	Period time.Time `json:"period"`
	At     time.Time `json:"at"`
	By     string    `json:"by"`
	Error  string    `json:"error,omitzero"` // see Reason
}

// The reasons for a failure.
const (
	Failed      = "the log of that replica has the error"
	Interrupted = "interrupted by a shutdown"
	NoResult    = "no result: its process has panicked, died or lost the lock"
	GivenUp     = "the period is given up because of WithMaxAttempts"
)

// Reason returns what a record stores for the text of an error. That text may have secrets, as when net/http quotes a URL.
func Reason(text string) string {
	switch text {
	case Interrupted, NoResult, GivenUp:
		return text
	}
	return Failed
}

// Latest returns the latest record among the copies of a mark, or the zero Record if there is none.
func Latest(copies ...string) (latest Record) {
	for _, text := range copies {
		var r Record
		if json.Unmarshal([]byte(text), &r) == nil && r.Version > latest.Version {
			latest = r
		}
	}
	return latest
}

// Encode returns r as metadata. It shortens the longest texts until that fits.
func (r Record) Encode() (string, error) {
	for limit := maxBytes; ; limit = limit * 3 / 4 {
		for _, text := range []*string{&r.Attempt.By, &r.Success.By, &r.Success.Error, &r.Failure.By, &r.Failure.Error} {
			if len(*text) > limit {
				*text = strings.ToValidUTF8((*text)[:limit], "") + "..."
			}
		}
		if data, err := json.Marshal(r); len(data) <= maxBytes || limit == 0 {
			return string(data), err
		}
	}
}
