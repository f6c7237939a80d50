package membackend

import (
	"context"
	"slices"
	"strings"
	"time"

	"example.com/distlock/driver"
)

var _ driver.Marker = (*lock)(nil)

// Marked implements driver.Marker.
func (l *lock) Marked(ctx context.Context) (bool, error) {
	if err := l.store.begin(ctx); err != nil {
		return false, err
	}
	defer l.store.end()
	return l.store.isMarked(l.request.Name), nil
}

// Mark implements driver.Marker. It checks the owner in the same atomic step, so that a holder that has lost its
// lock cannot declare the job done.
func (l *lock) Mark(ctx context.Context, keep time.Duration) error {
	if err := l.store.begin(ctx); err != nil {
		return err
	}
	defer l.store.end()
	if l.currentState() != holding {
		return driver.ErrNotHeld
	}
	l.store.setMark(&driver.Mark{Name: l.request.Name, Metadata: l.request.Metadata, Expires: l.store.now.Add(keep)})
	return nil
}

// searchMark returns the index that the mark of name has, or would have.
func (s *Store) searchMark(name string) (i int, found bool) {
	return slices.BinarySearchFunc(s.marks, name, func(m *driver.Mark, name string) int {
		return strings.Compare(m.Name, name)
	})
}

func (s *Store) isMarked(name string) bool {
	i, found := s.searchMark(name)
	return found && !s.hasExpired(s.marks[i])
}

func (s *Store) hasExpired(m *driver.Mark) bool { return !s.now.Before(m.Expires) }

func (s *Store) setMark(m *driver.Mark) {
	s.sweepMarks()
	i, found := s.searchMark(m.Name)
	if found {
		s.marks[i] = m
	} else {
		s.marks = slices.Insert(s.marks, i, m)
	}
}

// sweepMarks removes the marks that have expired. It waits until the marks have doubled since the last
// sweep, so that its cost for each mark is constant.
func (s *Store) sweepMarks() {
	if len(s.marks) >= 2*s.marksAfterSweep {
		s.marks = slices.DeleteFunc(s.marks, s.hasExpired)
		s.marksAfterSweep = len(s.marks)
	}
}
