// Package rollback notices that a server has lost its data, or was restored from a backup. It is for
// servers that number all their writes with one counter, of which distlock makes the fencing tokens.
package rollback

import (
	"errors"
	"sync"
)

var errFallen = errors.New("new tokens are smaller than earlier ones, so the server has lost data or was restored, and finished jobs may run again: " +
	"deploy your fences with a larger Generation; see docs/using/fencing.md#generations")

// A Detector compares the numbers of a driver's writes. It misses a counter that has caught up again.
type Detector struct {
	mu      sync.Mutex
	highest int64
}

// Highest returns a number that every write from now on must exceed.
func (d *Detector) Highest() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.highest
}

// Record notes the number of a write. before is what Highest has returned before the write was sent. Record
// returns a warning for the user if the counter has fallen, but not for further writes that show the same fall.
func (d *Detector) Record(before, number int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if number > before || d.highest < before {
		d.highest = max(d.highest, number)
		return nil
	}
	d.highest = number
	return errFallen
}
