package coretest

import (
	"context"
	"time"

	"example.com/distlock"
)

// Keep is how long the marks of Once last.
const Keep = time.Hour

// Never is a job that must not run.
func (e *Env) Never(context.Context, *distlock.Lock) error {
	e.Error("the job ran again")
	return nil
}

// Once calls Once and checks the result.
func (e *Env) Once(l distlock.Locker, name string, want bool, fn func(context.Context, *distlock.Lock) error) {
	e.Helper()
	ran, err := distlock.Once(bg, l, name, Keep, fn)
	if ran != want || err != nil {
		e.Errorf("Once(%q): %v, %v; want %v", name, ran, err, want)
	}
}

// Midnight is the start of virtual time.
var Midnight = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

// ScheduleFunc is a Schedule.
type ScheduleFunc func(time.Time) time.Time

// Next calls f.
func (f ScheduleFunc) Next(t time.Time) time.Time { return f(t) }

// At returns a schedule with these minutes after Midnight, in a zone other than UTC.
func At(minutes ...int) ScheduleFunc {
	return func(t time.Time) time.Time {
		for _, m := range minutes {
			if due := Midnight.Add(time.Duration(m) * time.Minute); due.After(t) {
				return due.In(time.FixedZone("", 345*60))
			}
		}
		return time.Time{}
	}
}
