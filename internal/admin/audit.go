package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/distlock/driver"
)

// An Auditor is a driver that can judge the settings and the health of its servers.
type Auditor interface {
	// Audit reports how well the servers suit locks with this TTL. It changes no setting. Call it
	// after Check has succeeded. It limits its own waits, so ctx needs no deadline.
	Audit(ctx context.Context, ttl time.Duration) []Finding
}

// A Level says how much a Finding matters.
type Level string

// Only Warning and Failure need action. So each of them must have a fix that ends it.
const (
	OK      Level = "ok"
	Note    Level = "note"    // a limit that an operator may have chosen, such as a single server
	Unknown Level = "unknown" // the server does not say
	Warning Level = "warning" // locks work, but a likely event would break or stop them
	Failure Level = "failure" // locks do not work
)

// A Finding is one result of an audit. Scripts read its JSON, so keep the names of fields, levels
// and topics. Text may quote a server.
type Finding struct {
	Topic   string   `json:"topic"`
	Level   Level    `json:"level"`
	Servers []string `json:"servers,omitempty"` // empty if it concerns all that have answered
	Text    string   `json:"text"`
	Fix     string   `json:"fix,omitempty"` // for Unknown, how to check by hand
}

// Finding returns a Finding of level l.
func (l Level) Finding(topic, format string, args ...any) Finding {
	return Finding{Topic: topic, Level: l, Text: fmt.Sprintf(format, args...)}
}

// WithFix returns f with a fix. Put what the operator must type between backquotes.
func (f Finding) WithFix(format string, args ...any) Finding {
	f.Fix = fmt.Sprintf(format, args...)
	return f
}

// Unusable returns the Finding for a server that does not answer, or refuses the client.
func (l Level) Unusable(topic, server string, err error) Finding {
	f := l.Finding(topic, "cannot be used: %v", err)
	f.Servers, f.Fix = []string{server}, "check its address, the network, and that it runs and is ready"
	if _, refused := errors.AsType[*driver.PermanentError](err); refused {
		f.Fix = "give it the same users and settings as the servers that work"
	}
	return f
}

// Merge returns the findings of all servers, grouped by topic. Servers that agree share a Finding.
func Merge[S fmt.Stringer](servers []S, judge func(S) []Finding) []Finding {
	var merged []Finding
	for _, s := range servers {
		for _, f := range judge(s) {
			i := slices.IndexFunc(merged, func(m Finding) bool {
				return m.Topic == f.Topic && m.Level == f.Level && m.Text == f.Text && m.Fix == f.Fix
			})
			if i < 0 {
				i = endOfTopic(merged, f.Topic)
				merged = slices.Insert(merged, i, f)
			}
			merged[i].Servers = append(merged[i].Servers, s.String())
		}
	}
	for i, f := range merged {
		if len(f.Servers) == len(servers) {
			merged[i].Servers = nil
		}
	}
	return merged
}

// endOfTopic returns the index after the last finding of a topic, or else that after all.
func endOfTopic(findings []Finding, topic string) int {
	for i, f := range slices.Backward(findings) {
		if f.Topic == topic {
			return i + 1
		}
	}
	return len(findings)
}

// AnswerTimeout is how long an audit waits for one server.
const AnswerTimeout = 3 * time.Second

// AskAll calls ask for all servers at once, so that silent ones cost one AnswerTimeout together. The
// results have the order of the servers.
func AskAll[S, A any](ctx context.Context, servers []S, ask func(context.Context, S) (A, error)) ([]A, []error) {
	ctx, cancel := context.WithTimeout(ctx, AnswerTimeout)
	defer cancel()
	answers, errs := make([]A, len(servers)), make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		wg.Go(func() { answers[i], errs[i] = ask(ctx, s) })
	}
	wg.Wait()
	return answers, errs
}

// Majority judges a group of n voters that needs a majority of them. noun names them, as in "nodes".
func Majority(topic, noun string, n int) Finding {
	spare := (n - 1) / 2
	switch {
	case n == 1:
		return Note.Finding(topic, "there is only one, so nothing replaces it when it fails").WithFix("use 3 %s", noun)
	case n%2 == 0:
		return Note.Finding(topic, "%d %s, of which %d may fail; an even number adds no safety", n, noun, spare).WithFix("use %d %s", n+1, noun)
	}
	return OK.Finding(topic, "%d %s, of which %d may fail", n, noun, spare)
}

// Seconds rounds d up to whole seconds, for a setting that a fix proposes.
func Seconds(d time.Duration) time.Duration { return (d + time.Second - 1).Truncate(time.Second) }

// ForJobs returns a remark if ttl is less than the TTL that distlock run needs, whose default safety margin is up to a
// third of the TTL.
func ForJobs(ttl, needed time.Duration) string {
	if ttl >= needed {
		return ""
	}
	return fmt.Sprintf("; those of `distlock run` need a TTL of %v, or less with a shorter -grace", needed)
}
