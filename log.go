package distlock

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"example.com/distlock/internal/lib/core/clock"
)

// isRoutine reports whether err says only that somebody else has the lock, that the caller
// has given up, or that the call was wrong.
func isRoutine(err error) bool {
	for _, routine := range []error{context.Canceled, ErrClosed, ErrInvalid, ErrUnsupported, ErrDeadlock} {
		if errors.Is(err, routine) {
			return true
		}
	}
	if w, ok := errors.AsType[*waitError](err); ok && slices.ContainsFunc(w.why, func(why error) bool { return !errors.Is(why, ErrHeld) }) {
		return false
	}
	return errors.Is(err, ErrHeld)
}

// logged returns the level and the message of the log record for ev.
func logged(ev Event) (slog.Level, string) {
	switch {
	case isStalled(ev.Err):
		return slog.LevelError, "cannot lock, still trying"
	case ev.Kind == EventLost, ev.Kind == EventWarning, ev.Kind == EventFailed && !isRoutine(ev.Err):
		return slog.LevelWarn, ev.Kind.String()
	case ev.Kind == EventOverrun:
		return slog.LevelError, "work goes on without its lock"
	case ev.Kind == EventSkipped:
		return slog.LevelWarn, "period skipped"
	case ev.Kind == EventWaiting && ev.Err != nil:
		return slog.LevelWarn, "waiting for the server"
	case ev.Kind == EventRenewed && ev.Err != nil:
		return slog.LevelWarn, "renewal failed"
	case ev.Kind == EventReleased && errors.Is(ev.Err, ErrNotHeld):
		return slog.LevelWarn, "lock was gone before its release"
	case ev.Kind == EventReleased && ev.Err != nil:
		return slog.LevelWarn, "release not confirmed yet"
	case ev.Kind == EventStopped && ev.Err != nil:
		return slog.LevelWarn, "failed"
	case ev.Kind == EventDone && ev.Held == 0:
		return slog.LevelInfo, "already done"
	case ev.Kind == EventStarted, ev.Kind == EventStopped, ev.Kind == EventDone:
		return slog.LevelInfo, ev.Kind.String()
	}
	return slog.LevelDebug, ev.Kind.String()
}

func (c *Client) logger() *slog.Logger {
	if c.cfg.logger == nil {
		return slog.Default() // the program may set it after New
	}
	return c.cfg.logger
}

func (c *Client) log(ctx context.Context, ev Event) {
	logger := c.logger()
	level, msg := logged(ev)
	if !logger.Enabled(ctx, level) {
		return
	}
	if repeatsInOutage(ev) && !logger.Enabled(ctx, slog.LevelDebug) && !c.logLimit.allow(msg) {
		return
	}
	attrs := []slog.Attr{slog.String("backend", ev.Backend)}
	if ev.Name != "" {
		attrs = append(attrs, slog.String("name", ev.Name))
	}
	if ev.Token != 0 {
		attrs = append(attrs, slog.String("token", ev.Token.String()))
	}
	if ev.Waited > 0 {
		attrs = append(attrs, slog.Duration("waited", ev.Waited))
	}
	if ev.Held > 0 {
		attrs = append(attrs, slog.Duration("held", ev.Held))
	}
	if ev.Attempts > 0 {
		attrs = append(attrs, slog.Int("attempts", ev.Attempts))
	}
	if ev.Err != nil {
		attrs = append(attrs, slog.Any("error", ev.Err))
	}
	logger.LogAttrs(ctx, level, "distlock: "+msg, attrs...)
}

// repeatsInOutage reports whether the warning ev is a failed attempt, renewal or release, or an overrun. An
// outage can cause these for every lock, again and again. The news of a lost lock is not one of them.
func repeatsInOutage(ev Event) bool {
	switch ev.Kind {
	case EventWaiting, EventFailed, EventRenewed, EventOverrun:
		return true
	case EventReleased:
		return !errors.Is(ev.Err, ErrNotHeld)
	}
	return false
}

// A Client logs at most logBurst failures with the same message in a logPeriod.
const (
	logBurst  = 10
	logPeriod = 10 * time.Second
)

// A logLimit keeps an outage from flooding the log. A period begins with its first failure. At its
// end, the log says how many were left out.
type logLimit struct {
	c      *Client
	mu     sync.Mutex
	timer  clock.Timer
	end    time.Time      // of the period
	counts map[string]int // failures in the period, by message; nil between periods
}

// allow counts a failure, and reports whether to log it.
func (l *logLimit) allow(msg string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.c.tasks.Closed() { // nobody would report the count
		return true
	}
	if l.counts == nil {
		l.counts, l.end = map[string]int{}, time.Now().Add(logPeriod)
		l.c.clock.Set(&l.timer, l, l.end)
	}
	l.counts[msg]++
	return l.counts[msg] <= logBurst
}

// Wake implements clock.Sleeper. Close ends the last period itself.
func (l *logLimit) Wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if clock.Passed(l.end) && !l.c.tasks.Closing() {
		l.c.tasks.Go(l.endPeriod)
	}
}

func (l *logLimit) endPeriod() {
	l.mu.Lock()
	counts := l.counts
	l.counts = nil
	l.mu.Unlock()
	for _, msg := range slices.Sorted(maps.Keys(counts)) {
		if n := counts[msg] - logBurst; n > 0 {
			l.c.logger().Warn("distlock: warnings left out", "backend", l.c.caps.Backend, "warning", msg, "count", n)
		}
	}
}
