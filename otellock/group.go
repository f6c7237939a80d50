package otellock

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	"example.com/distlock"
)

// maxGroups limits the number of time series. Each group can have about a hundred of them in
// Prometheus.
const maxGroups = 100

// beforeSlash is the default of Options.Group.
func beforeSlash(name string) string {
	group, _, _ := strings.Cut(name, "/")
	return group
}

// validText makes s valid UTF-8. One invalid attribute can keep an exporter from sending anything.
func validText(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

type groups struct {
	of    func(name string) string
	mu    sync.Mutex
	known map[groupID]*group
	full  sync.Once // for the warning
}

type groupID struct{ backend, name string }

// A group has the attributes for the metrics of a group of locks, as options of the instruments.
// They are created once, since an option for each event would cost several allocations.
type group struct {
	name   string
	add    []metric.AddOption
	record []metric.RecordOption
	waited map[string][]metric.RecordOption // by outcome
}

// group returns the group of the lock that ev is about.
func (o *observer) group(ctx context.Context, ev distlock.Event) *group {
	id := groupID{ev.Backend, o.groups.of(ev.Name)}
	o.groups.mu.Lock()
	defer o.groups.mu.Unlock()
	g := o.groups.known[id]
	if g == nil && len(o.groups.known) >= maxGroups {
		o.groups.full.Do(func() {
			slog.WarnContext(ctx, `distlock: too many groups of locks, so the metrics count further ones as "other"; `+
				"set otellock's Options.Group to leave out the IDs in names", "name", ev.Name)
		})
		id.name = "other"
		g = o.groups.known[id]
	}
	if g == nil {
		g = newGroup(id)
		o.groups.known[id] = g
		o.startCounters(ctx, id.backend, g)
	}
	return g
}

func newGroup(id groupID) *group {
	g := &group{name: validText(id.name), waited: map[string][]metric.RecordOption{}}
	attrs := []attribute.KeyValue{backendKey.String(id.backend), groupKey.String(g.name)}
	all := metric.WithAttributes(attrs...)
	g.add, g.record = []metric.AddOption{all}, []metric.RecordOption{all}
	for _, outcome := range []string{acquired, held, canceled, failed} {
		g.waited[outcome] = []metric.RecordOption{metric.WithAttributes(append(attrs, outcomeKey.String(outcome))...)}
	}
	return g
}

// startCounters makes the counters of a group start at 0. Prometheus cannot see an increase if
// the first value of a counter is 1, and would miss the first loss.
func (o *observer) startCounters(ctx context.Context, backend string, g *group) {
	o.overruns.Add(ctx, 0, g.add...)
	o.skipped.Add(ctx, 0, g.add...)
	for r := distlock.ReasonExpired; r <= distlock.ReasonMaxHold; r++ {
		o.losses.Add(ctx, 0, metric.WithAttributes(backendKey.String(backend), groupKey.String(g.name), errorKey.String(r.String())))
	}
	for _, t := range []string{lockFailed, lockDelayed, renewalFailed, releaseDelayed, jobFailed, warning} {
		o.errors.Add(ctx, 0, metric.WithAttributes(backendKey.String(backend), errorKey.String(t)))
	}
}

// jobs are the names of the jobs that have a series. Further jobs get none: in a shared series, one job's success would
// hide the failures of the others.
type jobs struct {
	mu    sync.Mutex
	names []string
}

const maxJobs = 100

func (j *jobs) admit(name string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.names) < maxJobs && !slices.Contains(j.names, name) {
		j.names = append(j.names, name)
	}
	return slices.Contains(j.names, name)
}
