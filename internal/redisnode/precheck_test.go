package redisnode

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPrechecksAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Prechecks
		for second := range 2 {
			admitted := 0
			for range 1000 {
				if p.Admit(time.Second - 1) {
					t.Fatal("a short lock has got a precheck")
				}
				if p.Admit(time.Second) {
					admitted++
				}
				time.Sleep(time.Millisecond)
			}
			if admitted != 100 {
				t.Errorf("%d prechecks in second %d, want 100", admitted, second)
			}
		}
	})
}
