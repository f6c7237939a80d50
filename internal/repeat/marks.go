package repeat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"example.com/distlock/internal/jobrecord"
)

// This file reads and writes what Repeat stores: the marks of the periods, and the job's record.

const (
	recorded   = 100                // how many periods a mark lasts
	maxSkew    = 10 * time.Minute   // and how much longer, for replicas whose clocks are behind
	keepRecord = 7 * 24 * time.Hour // how much longer than the marks the record lasts

	// newSuffix ends the name of the mark that says after which period a new job or schedule has begun.
	newSuffix = "/new"
	// endSuffix ends the name of the mark that makes a skip final. See clocks.go.
	endSuffix = "/end"
)

// suffix turns the name of a job into that of a period.
func suffix(due time.Time) string { return "/" + due.Format(time.RFC3339Nano) }

// checkSettled reports whether a period has a mark that counts. If so, it brings the record up to date, which may have missed that.
func (v *visit) checkSettled(due time.Time) (bool, error) {
	if settled, known := v.marks[due.UnixNano()]; known {
		return settled, nil
	}
	// Of many replicas, all but one stop here. One that has just started reads the mark, which an operator may have removed.
	if v.witnessed(due) && due.Equal(v.record.Success.Period) && !due.Equal(v.record.Attempt.Period) {
		v.noteSettled(due)
		return true, nil
	}
	if v.inSkippedSeries(due) && !v.mayRun(due) {
		v.noteSettled(due)
		return true, nil
	}
	var settled bool
	var by []string
	err := v.lock.ReadMark(v.ctx, suffix(due), func(m Mark) (err error) {
		settled, err = m.Exists(v.ctx)
		if success := v.record.Success.Period; settled && (due.After(success) || due.Before(success) && v.mayRun(due)) {
			by, err = v.metadata(m)
		}
		return err
	})
	if err == nil && isSkip(by) && v.mayRun(due) {
		settled, err = v.skipIsFinal(due)
	}
	if err != nil {
		return false, err
	}
	if v.marks[due.UnixNano()] = settled; settled {
		v.noteSettled(due)
	}
	if i := slices.IndexFunc(by, isRun); i >= 0 && due.After(v.record.Success.Period) {
		v.record.Success = jobrecord.Result{Period: due, At: due, By: by[i]}
	}
	return settled, nil
}

// metadata returns that of each copy of m, or nothing if the driver cannot read it.
func (v *visit) metadata(m Mark) ([]string, error) {
	copies, err := m.Metadata(v.ctx)
	if errors.Is(err, ErrNoList) {
		return nil, nil
	}
	return copies, err
}

// isSkip reports whether a mark with this metadata is that of a skipped period. A later run may have missed some copies.
func isSkip(copies []string) bool { return len(copies) > 0 && !slices.ContainsFunc(copies, isRun) }

func isRun(metadata string) bool { return metadata != jobrecord.NotRun }

// noteSettled removes a period from the record, now that it has a mark.
func (v *visit) noteSettled(due time.Time) {
	v.marks[due.UnixNano()] = true
	if due.Equal(v.record.Attempt.Period) {
		if v.record.Attempt.Takeovers == 0 {
			v.record.Crashes = 0
		}
		v.record.Attempt = jobrecord.Attempt{}
	}
	if due.Equal(v.record.Dropped) {
		v.record.Dropped = time.Time{}
	}
}

// markDone sets the mark even at a shutdown, and releases the period.
func (v *visit) markDone(due time.Time, period Reservation) error {
	defer period.Release()
	err := period.MarkDone(context.WithoutCancel(v.ctx), keepFor(v.schedule, due, v.Now()))
	if err == nil {
		v.noteSettled(due)
	}
	return err
}

// awaitsMark reports whether the record keeps a period until it is settled, as the one that was tried or dropped.
func (v *visit) awaitsMark(due time.Time) bool {
	return due.Equal(v.record.Attempt.Period) || due.Equal(v.record.Dropped)
}

// markSkipped makes the skip final if the period has had its chance, whatever the clocks say.
func (v *visit) markSkipped(due time.Time) error {
	if v.awaitsMark(due) {
		if err := v.setFlag(due, endSuffix); err != nil {
			return err
		}
	}
	return v.markPeriod(due, jobrecord.NotRun)
}

func (v *visit) markPeriod(due time.Time, text string) error {
	err := v.lock.SetMark(v.ctx, suffix(due), keepFor(v.schedule, due, v.Now()), text)
	if err == nil {
		v.noteSettled(due)
	}
	return err
}

// beginAfter tells replicas that start later that the periods up to due are not to be run or reported.
func (v *visit) beginAfter(due time.Time) error { return v.setFlag(due, newSuffix) }

// setFlag sets a further mark of a period, whose name ends in flag.
func (v *visit) setFlag(due time.Time, flag string) error {
	return v.lock.SetMark(v.ctx, suffix(due)+flag, keepFor(v.schedule, due, v.Now()), jobrecord.NotRun)
}

func (v *visit) hasFlag(due time.Time, flag string) (marked bool, err error) {
	err = v.lock.ReadMark(v.ctx, suffix(due)+flag, func(m Mark) (err error) {
		marked, err = m.Exists(v.ctx)
		return err
	})
	return marked, err
}

// load reads the job's record. If the driver cannot, each replica keeps one of its own.
func (v *visit) load() error {
	var copies []string
	err := v.lock.ReadMark(v.ctx, jobrecord.Suffix, func(m Mark) (err error) {
		v.stored = m
		copies, err = m.Metadata(v.ctx)
		return err
	})
	switch stored := jobrecord.Latest(copies...); {
	case errors.Is(err, ErrNoList) && v.maxAttempts == 0:
		if v.known.Version == 0 {
			v.lock.Warn("", fmt.Errorf("each replica counts its own attempts, and notices no change of the schedule: %w", err))
		}
	case err != nil:
		return err
	case len(copies) == 0: // the job is new, or the record was lost, or an operator has removed it
		v.known = jobrecord.Record{Created: v.known.Created, Success: v.known.Success}
	case stored.Version >= v.known.Version: // a failover may have lost the latest writes
		v.known = stored
	}
	v.record = v.known
	v.record.Created = cmp.Or(v.record.Created, v.began)
	if failure := &v.record.Failure; failure.Error != "" { // a stored record may have the text of any error
		failure.Error = jobrecord.Reason(failure.Error)
	}
	return nil
}

// save writes the record if it has changed. Its version follows the clock, so that it also grows after a removal.
func (v *visit) save(ctx context.Context) error {
	if v.record == v.known {
		return nil
	}
	v.record.Version = max(v.record.Version+1, v.Now().UnixMicro())
	text, err := v.record.Encode()
	if err == nil {
		keep := min(keepFor(v.schedule, v.began, v.began), MaxKeep-keepRecord) + keepRecord
		err = v.lock.SetMark(ctx, jobrecord.Suffix, keep, text)
	}
	if err == nil {
		v.known = v.record
	}
	return err
}
