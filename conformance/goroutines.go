package conformance

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime/pprof"
	"strings"
)

// trackGoroutines calls f. It returns a function that counts the running goroutines that f has started, directly or
// not. They inherit a profiler label, so those of other cases do not count.
func trackGoroutines(ctx context.Context, f func()) (running func() int) {
	label := rand.Text()
	pprof.Do(ctx, pprof.Labels("conformance", label), func(context.Context) { f() })
	return func() (total int) {
		var profile strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // writing to a Builder cannot fail
		// Each group of goroutines has a line with their number and their stack, and then one with their labels.
		count := 0
		for line := range strings.Lines(profile.String()) {
			if _, err := fmt.Sscanf(line, "%d @", &count); err != nil && strings.Contains(line, label) {
				total += count
			}
		}
		return total
	}
}
