package redisconn

import (
	"context"
	"errors"
	"slices"
	"testing"
)

// mergeTwo merges two calls, whose server gives this reply.
func mergeTwo(t *testing.T, reply Reply) (replies []Reply, requests int) {
	var m Merger
	replies = m.Send(t.Context(), func(_ context.Context, runs ...Call) []Reply {
		requests++
		return slices.Repeat([]Reply{reply}, len(runs))
	}, []Call{{Mergeable: true, Keys: []string{"a"}}, {Mergeable: true, Keys: []string{"b"}}})
	return replies, requests
}

func TestSpoiledMergedReply(t *testing.T) {
	one := int64(1)
	for _, junk := range []any{nil, one, "alone", []any{one, one}, []any{"merged", one}, []any{"held", one, one}, []any{"merged", one, one, one}} {
		replies, _ := mergeTwo(t, Reply{Value: junk})
		if slices.ContainsFunc(replies, func(r Reply) bool { return r.Value != nil || !errors.Is(r.Err, ErrUnexpected) }) {
			t.Errorf("%#v was read as %v", junk, replies)
		}
	}
}

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

func TestBusyServerGetsNoCallsAlone(t *testing.T) {
	for text, want := range map[errorReply]int{"BUSY Redis is busy running a script.": 1, "ERR upstream failure": 2} {
		if _, requests := mergeTwo(t, Reply{Err: text}); requests != want {
			t.Errorf("%s: %d requests, want %d", text, requests, want)
		}
	}
}

func TestMergingKeepsOrderOfKey(t *testing.T) {
	acquire, release := NewScript("acquire"), NewScript("release")
	call := func(s *Script, key string) Call { return Call{Script: s, Keys: []string{key}, Mergeable: true} }
	groups := groupCalls([]Call{call(acquire, "a"), call(release, "b"), call(acquire, "b"), call(acquire, "c"), call(release, "d")})
	if want := []group{{0, 3}, {1, 4}, {2}}; !slices.EqualFunc(groups, want, slices.Equal) {
		t.Errorf("the runs have the calls %v, want %v", groups, want)
	}
}
