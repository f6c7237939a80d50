package target

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

// Close gives the holder of a lock the safety margin to stop.
func TestClientsCloseAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closing := func(n int) time.Duration {
			clients, closeAll, err := InMemory().DialAll(t.Context(), n)
			if err != nil {
				t.Fatal(err)
			}
			for i, c := range clients {
				if _, err := c.Lock(t.Context(), strconv.Itoa(i)); err != nil {
					t.Error(err)
				}
			}
			start := time.Now()
			closeAll()
			return time.Since(start)
		}
		if one, five := closing(1), closing(5); five > one {
			t.Errorf("closing takes %v for one client, and %v for five", one, five)
		}
	})
}
