// Package otellock reports metrics and spans of locks through OpenTelemetry:
//
//	client, err := redisbackend.New(server, nil, otellock.Observe(nil))
//
// # Metrics
//
//	distlock.wait.duration     histogram, s  time from the call of Lock or TryLock to its return
//	distlock.wait.active                     calls of Lock that are waiting now
//	distlock.hold.duration     histogram, s  time that locks were held
//	distlock.hold.active                     locks that are held now
//	distlock.hold.age          histogram, s  time that locks had been held so far, at each renewal
//	distlock.losses            counter       lost locks
//	distlock.overruns          counter       reports of work that goes on although its lock is lost
//	distlock.errors            counter       failures, most of them of the server
//	distlock.job.last_done     gauge, s      Unix time at which a job of Once or Repeat was last known to be done
//	distlock.job.last_success  gauge, s      Unix time at which a job of Repeat has last succeeded in any replica
//	distlock.job.skipped       counter       periods of Repeat that were skipped or given up
//
// All have the attribute distlock.backend, such as "redis", and all but distlock.errors have
// distlock.group; see [Options]. The other attributes are:
//
//	distlock.wait.duration  distlock.outcome  acquired, held (by somebody else), canceled, error
//	distlock.losses         error.type        the text of a distlock.Reason, such as "expired"
//	distlock.errors         error.type        lock_failed, lock_delayed, renewal_failed,
//	                                          release_delayed, job_failed, warning
//
// distlock.wait.active does not count the replicas that stand by in Once, Repeat and Lead. Each holder of a
// shared lock counts as one lock.
//
// distlock.overruns grows by one for each lost lock every 5 s while the work goes on; see
// [distlock.EventOverrun]. It does not see work under a plain Lock or TryLock.
//
// distlock.job.last_success has the job's name in the attribute distlock.job, and covers the first 100 jobs. Each replica
// reads it from the server, so it survives restarts. Until the first success, it is the time of the job's first start.
//
// With Repeat, only the replica that has run a period sets distlock.job.last_done. Likewise, only the replica
// that goes on after a gap counts it in distlock.job.skipped. If it was running before the gap, it counts
// at most 100 periods. If it starts after a gap of 99 periods or more, it takes the job for a new one, and
// counts a warning in distlock.errors instead.
//
// A lock is delayed if Lock waits for the server. A release is delayed if the server has not
// confirmed it when Unlock returns.
//
// The file dashboard.json is a Grafana dashboard for these metrics, and alerts.yml has rules for Prometheus.
//
// # Spans
//
// distlock.wait and distlock.hold show how long a call waited and how long it then held the lock.
// distlock.renew shows a failed renewal. The spans are children of the span in the context that
// was passed to Lock, and exist only if that span is sampled. They have the name and the token of
// the lock.
package otellock

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"example.com/distlock"
)

// This package is separate so that the core does not need OpenTelemetry. It is an ordinary observer,
// and keeps no state for each lock. For each lock, the metrics cost 0.4 µs and no allocations, and the
// two spans some microseconds.
//
// The durations contain only calls and locks that have ended. A stuck lock shows in distlock.hold.age, since it is
// renewed again and again. A gauge for the oldest lock would need a list of all held locks.
//
// An observer sees only events, so it makes a span when the wait or the hold is over. The spans of the
// work are therefore siblings of distlock.hold, not children. A failed renewal has its own span, of
// length 0, which can be seen while the lock is still held.

const scope = "example.com/distlock/otellock"

const (
	backendKey = attribute.Key("distlock.backend")
	groupKey   = attribute.Key("distlock.group")
	jobKey     = attribute.Key("distlock.job")
	outcomeKey = attribute.Key("distlock.outcome")
	errorKey   = attribute.Key("error.type")
)

// Outcomes of calls and locks.
const (
	acquired = "acquired"
	held     = "held" // by somebody else
	canceled = "canceled"
	failed   = "error"
	released = "released"
	lost     = "lost"
)

// Values of error.type for distlock.errors.
const (
	lockFailed     = "lock_failed"
	lockDelayed    = "lock_delayed"
	renewalFailed  = "renewal_failed"
	releaseDelayed = "release_delayed"
	jobFailed      = "job_failed" // the function of Once, Repeat or Lead
	warning        = "warning"
)

// durations are the boundaries of the histograms of waits and holds, in seconds. A free lock takes less than a
// millisecond on Redis. A job may hold one for hours.
var durations = []float64{0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 120, 600, 3600, 4 * 3600}

// ages are the boundaries of distlock.hold.age, in seconds. alerts.yml offers them as thresholds.
var ages = []float64{30, 120, 300, 600, 1800, 3600, 4 * 3600, 24 * 3600}

// Options configures [Observe]. The zero value has the defaults.
type Options struct {
	MeterProvider  metric.MeterProvider // default: otel.GetMeterProvider()
	TracerProvider trace.TracerProvider // default: otel.GetTracerProvider()

	// Group returns the group of the lock called name. Metrics have the group instead of the
	// name, since names often contain IDs. Locks after the first 100 groups are in the group
	// "other", and the first of them causes a warning in [slog.Default]. Group must be safe for concurrent
	// use. Default: the name up to the first "/", which suits neither "order:7" nor [distlock.Namespaced].
	// Group also gets the names of a job's periods, such as "invoices/2026-12-17T03:00:00Z".
	Group func(name string) string
}

// Observe returns an option for a backend's New that reports metrics and spans. A nil opts
// means the defaults. Clients may share the option. It does not replace the observers of
// [distlock.WithObserver].
func Observe(opts *Options) distlock.Option {
	return distlock.WithObserver(newObserver(opts).observe)
}

type observer struct {
	tracer       trace.Tracer
	waitDuration metric.Float64Histogram
	waitActive   metric.Int64UpDownCounter
	holdDuration metric.Float64Histogram
	holdActive   metric.Int64UpDownCounter
	holdAge      metric.Float64Histogram
	losses       metric.Int64Counter
	overruns     metric.Int64Counter
	errors       metric.Int64Counter
	skipped      metric.Int64Counter
	lastDone     metric.Float64Gauge
	lastSuccess  metric.Float64Gauge
	groups       groups
	jobs         jobs
}

func newObserver(opts *Options) *observer {
	o := *cmp.Or(opts, new(Options))
	if o.Group == nil {
		o.Group = beforeSlash
	}
	m := cmp.Or(o.MeterProvider, otel.GetMeterProvider()).Meter(scope)
	buckets := metric.WithExplicitBucketBoundaries(durations...)
	return &observer{
		tracer: cmp.Or(o.TracerProvider, otel.GetTracerProvider()).Tracer(scope),
		waitDuration: usable(m.Float64Histogram("distlock.wait.duration", metric.WithUnit("s"), buckets,
			metric.WithDescription("Time from the call of Lock or TryLock to its return."))),
		waitActive: usable(m.Int64UpDownCounter("distlock.wait.active", metric.WithUnit("{call}"),
			metric.WithDescription("Calls of Lock that are waiting now."))),
		holdDuration: usable(m.Float64Histogram("distlock.hold.duration", metric.WithUnit("s"), buckets,
			metric.WithDescription("Time that locks were held."))),
		holdActive: usable(m.Int64UpDownCounter("distlock.hold.active", metric.WithUnit("{lock}"),
			metric.WithDescription("Locks that are held now."))),
		holdAge: usable(m.Float64Histogram("distlock.hold.age", metric.WithUnit("s"), metric.WithExplicitBucketBoundaries(ages...),
			metric.WithDescription("Time that locks had been held so far, at each renewal."))),
		losses: usable(m.Int64Counter("distlock.losses", metric.WithUnit("{lock}"),
			metric.WithDescription("Lost locks."))),
		overruns: usable(m.Int64Counter("distlock.overruns", metric.WithUnit("{report}"),
			metric.WithDescription("Reports of work that goes on although its lock is lost."))),
		skipped: usable(m.Int64Counter("distlock.job.skipped", metric.WithUnit("{period}"),
			metric.WithDescription("Periods of Repeat that were skipped."))),
		errors: usable(m.Int64Counter("distlock.errors", metric.WithUnit("{error}"),
			metric.WithDescription("Failures, most of them of the server."))),
		lastDone: usable(m.Float64Gauge("distlock.job.last_done", metric.WithUnit("s"),
			metric.WithDescription("Unix time at which a job of Once or Repeat was last known to be done."))),
		lastSuccess: usable(m.Float64Gauge("distlock.job.last_success", metric.WithUnit("s"),
			metric.WithDescription("Unix time at which a job of Repeat has last succeeded in any replica, or else has first started."))),
		groups: groups{of: o.Group, known: map[groupID]*group{}},
	}
}

// usable returns i. If there is an error, i still works, or does nothing.
func usable[T any](i T, err error) T {
	if err != nil {
		otel.Handle(err)
	}
	return i
}

func (o *observer) observe(ctx context.Context, ev distlock.Event) {
	switch ev.Kind {
	case distlock.EventWarning: // is about no lock
		o.countError(ctx, ev, warning)
		return
	case distlock.EventStopped:
		if ev.Err != nil {
			o.countError(ctx, ev, jobFailed)
		}
		if ev.Level() >= slog.LevelError { // the server refuses the marks of Repeat
			o.countError(ctx, ev, lockFailed)
		}
		return
	}
	g := o.group(ctx, ev)
	switch ev.Kind {
	case distlock.EventWaiting:
		if ev.Waits == 1 && !ev.Standby {
			o.waitActive.Add(ctx, 1, g.add...)
		}
		if ev.Err != nil {
			o.countError(ctx, ev, lockDelayed)
		}
	case distlock.EventAcquired, distlock.EventFailed:
		if ev.Waits > 0 && !ev.Standby {
			o.waitActive.Add(ctx, -1, g.add...)
		}
		outcome, errorType := waitOutcome(ev)
		switch outcome {
		case acquired:
			o.holdActive.Add(ctx, 1, g.add...)
		case failed:
			o.countError(ctx, ev, errorType)
		}
		o.waitDuration.Record(ctx, ev.Waited.Seconds(), g.waited[outcome]...)
		o.span(ctx, "distlock.wait", ev, ev.Waited, outcome, errorType)
	case distlock.EventRenewed:
		o.holdAge.Record(ctx, ev.Held.Seconds(), g.record...)
		if ev.Err != nil {
			o.countError(ctx, ev, renewalFailed)
			o.span(ctx, "distlock.renew", ev, 0, failed, renewalFailed)
		}
	case distlock.EventDone:
		o.lastDone.Record(ctx, float64(ev.At.UnixMilli())/1000, g.record...)
	case distlock.EventLastSuccess:
		if o.jobs.admit(ev.Name) {
			o.lastSuccess.Record(ctx, float64(ev.At.UnixMilli())/1000,
				metric.WithAttributes(backendKey.String(ev.Backend), groupKey.String(g.name), jobKey.String(ev.Name)))
		}
	case distlock.EventSkipped:
		o.skipped.Add(ctx, 1, g.add...)
	case distlock.EventOverrun:
		o.overruns.Add(ctx, 1, g.add...)
	case distlock.EventReleased, distlock.EventLost:
		o.holdActive.Add(ctx, -1, g.add...)
		outcome, errorType := holdOutcome(ev)
		switch {
		case outcome == lost:
			o.losses.Add(ctx, 1, metric.WithAttributes(backendKey.String(ev.Backend), groupKey.String(g.name), errorKey.String(errorType)))
		case errorType != "":
			o.countError(ctx, ev, errorType)
		}
		o.holdDuration.Record(ctx, ev.Held.Seconds(), g.record...)
		o.span(ctx, "distlock.hold", ev, ev.Held, outcome, errorType)
	}
}

// waitOutcome returns how a call of Lock or TryLock has ended. It returns an error type if the
// server or the program is at fault.
func waitOutcome(ev distlock.Event) (outcome, errorType string) {
	if ev.Kind == distlock.EventAcquired {
		return acquired, ""
	}
	for _, mistake := range []error{distlock.ErrInvalid, distlock.ErrUnsupported, distlock.ErrDeadlock} {
		if errors.Is(ev.Err, mistake) {
			return failed, lockFailed
		}
	}
	switch {
	case ev.Level() >= slog.LevelWarn:
		return failed, lockFailed
	case ev.Standby && !errors.Is(ev.Err, context.DeadlineExceeded): // a replica that shuts down was not turned away
		return canceled, ""
	case errors.Is(ev.Err, distlock.ErrHeld):
		return held, ""
	}
	return canceled, ""
}

// holdOutcome returns why a lock is no longer held, and an error type if something went wrong.
func holdOutcome(ev distlock.Event) (outcome, errorType string) {
	if ev.Err == nil {
		return released, ""
	}
	if err, ok := errors.AsType[*distlock.LostError](ev.Err); ok {
		return lost, err.Reason.String()
	}
	if errors.Is(ev.Err, distlock.ErrNotHeld) { // the lock was gone before its release
		return lost, distlock.ReasonRevoked.String()
	}
	return released, releaseDelayed
}

func (o *observer) countError(ctx context.Context, ev distlock.Event, errorType string) {
	o.errors.Add(ctx, 1, metric.WithAttributes(backendKey.String(ev.Backend), errorKey.String(errorType)))
}

// span creates a span of length d that ends at the time of ev. It does nothing without a sampled
// parent: spans that belong to no request or job would help nobody, and each lock would make two
// traces of one span. The parent may have ended, so IsRecording would be the wrong question.
func (o *observer) span(ctx context.Context, name string, ev distlock.Event, d time.Duration, outcome, errorType string) {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return
	}
	attrs := []attribute.KeyValue{
		backendKey.String(ev.Backend), attribute.String("distlock.name", validText(ev.Name)), outcomeKey.String(outcome),
	}
	if ev.Token != 0 {
		attrs = append(attrs, attribute.String("distlock.token", ev.Token.String()))
	}
	if ev.Attempts > 0 {
		attrs = append(attrs, attribute.Int("distlock.attempts", ev.Attempts))
	}
	if errorType != "" {
		attrs = append(attrs, errorKey.String(errorType))
	}
	_, span := o.tracer.Start(ctx, name, trace.WithTimestamp(ev.At.Add(-d)), trace.WithAttributes(attrs...))
	if errorType != "" {
		span.SetStatus(codes.Error, ev.Err.Error())
	}
	span.End(trace.WithTimestamp(ev.At))
}
