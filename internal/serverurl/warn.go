package serverurl

import (
	"fmt"
	"sync"
)

// warnings are shared by all copies of a URL.
type warnings struct {
	mu      sync.Mutex
	report  func(error) // nil until OnWarning
	pending []error
}

// OnWarning makes u report the problems that do not keep it from working, such as a file that can no longer
// be read. Those that Parse has found are reported at once, and later ones from any goroutine.
func (u *URL) OnWarning(report func(error)) {
	w := u.warnings
	w.mu.Lock()
	pending := w.pending
	w.report, w.pending = report, nil
	w.mu.Unlock()
	for _, err := range pending {
		report(err)
	}
}

// Warn reports err, or keeps it for OnWarning.
func (u *URL) Warn(err error) {
	w, err := u.warnings, fmt.Errorf("server URL: %w", err)
	w.mu.Lock()
	report := w.report
	if report == nil {
		w.pending = append(w.pending, err)
	}
	w.mu.Unlock()
	if report != nil {
		report(err)
	}
}
