package redisconn

import "testing"

func TestCommentLinesAreNotSent(t *testing.T) {
	t.Parallel()
	const file = "-- A header.\n--\nlocal a = '--' -- after code\n  -- Indented.\nreturn a\n"
	const want = "local a = '--' -- after code\nreturn a\n"
	if got := withoutComments(file); got != want {
		t.Errorf("the script is %q, want %q", got, want)
	}
}
