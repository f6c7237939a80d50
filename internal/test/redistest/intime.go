package redistest

import (
	"testing"
	"time"
)

// InTime runs a check whose result depends on a fixed time limit of the library, or of a script. A check that has
// failed within the limit fails the test. One that took longer proves nothing, since the machine may have stalled,
// and so runs again. The tenth failure is final.
func InTime(t testing.TB, limit time.Duration, check func() error) {
	t.Helper()
	const maxTries = 10
	for try := 1; ; try++ {
		began := time.Now()
		err := check()
		if err == nil {
			return
		}
		took := time.Since(began)
		if took < limit || try == maxTries {
			t.Fatal(err)
		}
		t.Logf("trying again, since this failure took %v: %v", took, err)
	}
}
