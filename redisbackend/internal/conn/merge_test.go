package conn

import (
	"context"
	"errors"
	"slices"
	"testing"

	"example.com/distlock/internal/lib/redisconn"
)

// mergeTwo merges two calls, whose server gives this reply.
func mergeTwo(t *testing.T, reply redisconn.Reply) (replies []redisconn.Reply, requests int) {
	var m merger
	m.single.Store(true)
	replies = m.send(t.Context(), func(_ context.Context, runs ...redisconn.Call) []redisconn.Reply {
		requests++
		return slices.Repeat([]redisconn.Reply{reply}, len(runs))
	}, []*Call{{Mergeable: true}, {Mergeable: true}})
	return replies, requests
}

func TestSpoiledMergedReply(t *testing.T) {
	one := int64(1)
	for _, junk := range []any{nil, one, "alone", []any{one, one}, []any{"merged", one}, []any{"held", one, one}, []any{"merged", one, one, one}} {
		replies, _ := mergeTwo(t, redisconn.Reply{Value: junk})
		if slices.ContainsFunc(replies, func(r redisconn.Reply) bool { return r.Value != nil || !errors.Is(r.Err, redisconn.ErrUnexpected) }) {
			t.Errorf("%#v was read as %v", junk, replies)
		}
	}
}

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

func TestBusyServerGetsNoCallsAlone(t *testing.T) {
	for text, want := range map[errorReply]int{"BUSY Redis is busy running a script.": 1, "ERR upstream failure": 2} {
		if _, requests := mergeTwo(t, redisconn.Reply{Err: text}); requests != want {
			t.Errorf("%s: %d requests, want %d", text, requests, want)
		}
	}
}
