package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"example.com/distlock"
	"example.com/distlock/internal/admin"
	"example.com/distlock/internal/jobrecord"
)

// jobJSON is what inspect shows of a job of Repeat. It is zero for other names.
type jobJSON struct {
	Created time.Time        `json:"first_start"`
	Success jobrecord.Result `json:"last_success,omitzero"`
	Attempt attemptJSON      `json:"attempt,omitzero"`
	Failure jobrecord.Result `json:"last_failure,omitzero"`
	Next    time.Time        `json:"next_period,omitzero"`
}

type attemptJSON struct {
	Period time.Time `json:"period"`
	Number int       `json:"number"`
	State  string    `json:"state"`
	Began  time.Time `json:"began"`
	By     string    `json:"by"`
	Retry  time.Time `json:"retry,omitzero"`
}

// findJob reads the record of the job whose lock info describes. A failure is only a warning, since the lock is known.
func (a *operatorArgs) findJob(ctx context.Context, info distlock.Info) jobJSON {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	found, err := a.driver.(admin.Finder).Find(ctx, strings.TrimSuffix(a.name, jobrecord.Suffix)+jobrecord.Suffix)
	if err != nil {
		a.warn(fmt.Errorf("cannot tell whether this is a periodic job: %w", err))
	}
	if err != nil || found.Mark == nil {
		return jobJSON{}
	}
	r := jobrecord.Latest(found.Mark.Metadata)
	job := jobJSON{Created: r.Created, Success: r.Success, Failure: r.Failure, Next: r.Plan.End}
	if try := r.Attempt; try.Number > 0 {
		job.Attempt = attemptJSON{try.Period, try.Number, "failed", try.Began, try.By, try.Retry}
		if try.Running && info.Held {
			job.Attempt.State = "running"
		} else if try.Running {
			job.Attempt.State = "no result"
		}
	}
	return job
}

func (j jobJSON) describe() string {
	if j.Created.IsZero() {
		return ""
	}
	var b strings.Builder
	line := func(label, format string, args ...any) {
		fmt.Fprintf(&b, "%-13s %s\n", label, fmt.Sprintf(format, args...))
	}
	origin := func(period time.Time, by string) {
		line("", "period %s, by %s", period.Format(time.RFC3339Nano), cell(by))
	}
	if s := j.Success; s.At.IsZero() {
		line("last success", "none since %s", moment(j.Created))
	} else {
		line("last success", "%s", moment(s.At))
		origin(s.Period, s.By)
	}
	if f := j.Failure; !f.At.IsZero() {
		line("last failure", "%s", moment(f.At))
		origin(f.Period, f.By)
		line("", "%s", cell(f.Error))
	}
	if a := j.Attempt; a.Number > 0 {
		line(fmt.Sprint("attempt ", a.Number), "%s; began %s", a.State, moment(a.Began))
		origin(a.Period, a.By)
		if !a.Retry.IsZero() && (j.Next.IsZero() || a.Retry.Before(j.Next)) {
			line("next attempt", "%s", moment(a.Retry))
		}
	}
	if !j.Next.IsZero() {
		line("next period", "%s", moment(j.Next))
	}
	return "\n" + b.String()
}
