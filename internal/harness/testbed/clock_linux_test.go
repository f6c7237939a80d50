package testbed_test

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"example.com/distlock/internal/harness/testbed"
)

func TestShiftClock(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077)) // in a container, the server runs as another user
	nodes := testbed.RedisNodes(t, 2, testbed.Own(), testbed.OwnClock())
	for _, shift := range []time.Duration{time.Hour, -1500 * time.Millisecond, 0} {
		if err := nodes[0].Fault().ShiftClock(t.Context(), shift); err != nil {
			t.Fatal(err)
		}
		for i, want := range []time.Duration{shift, 0} {
			c := redis.NewClient(&redis.Options{Addr: nodes[i].Addr()})
			before := time.Now().Truncate(time.Microsecond)
			got, err := c.Time(t.Context()).Result()
			if err != nil || got.Before(before.Add(want)) || got.After(time.Now().Add(want)) {
				t.Errorf("node %d is %v ahead, want %v (error: %v)", i, got.Sub(before), want, err)
			}
			c.Close()
		}
	}
	err := testbed.Redis(t, testbed.Own()).Fault().ShiftClock(t.Context(), time.Hour)
	if !errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("without OwnClock: %v, want ErrUnsupported", err)
	}
}
