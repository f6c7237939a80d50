package bench

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"
)

// dur formats a duration with two or three significant digits.
func dur(d time.Duration) string {
	ms := float64(d) / float64(time.Millisecond)
	switch {
	case ms < 0.01:
		return fmt.Sprintf("%.2g µs", ms*1000)
	case ms < 1:
		return fmt.Sprintf("%.0f µs", ms*1000)
	case ms < 10:
		return fmt.Sprintf("%.2f ms", ms)
	case ms < 100:
		return fmt.Sprintf("%.1f ms", ms)
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.2f s", ms/1000)
}

// count formats a number with three significant digits and thousands separators.
func count(v float64) string {
	if v < 100 {
		return fmt.Sprintf("%.3g", v)
	}
	step := math.Pow(10, math.Floor(math.Log10(v))-2)
	return thousands(int(math.Round(v/step) * step))
}

func thousands(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func percent(v float64) string {
	if v > 0 && v < 0.001 {
		return "<0.1 %"
	}
	return fmt.Sprintf("%.1f %%", 100*v)
}

// spread returns half the range of values, as a share of their mean.
func spread[T ~int64 | float64](values []T) string {
	var sum float64
	for _, v := range values {
		sum += float64(v)
	}
	if len(values) < 2 || sum == 0 {
		return ""
	}
	half := float64(slices.Max(values)-slices.Min(values)) / 2
	return fmt.Sprintf(" ±%.0f %%", 100*half*float64(len(values))/sum)
}

// rate formats the throughput of a load with the spread of its rounds.
func rate(l Load) string { return count(l.CyclesPerSecond) + spread(l.Rates) }

// median returns the middle one of values in ascending order.
func median[T ~int64 | float64](sorted []T) T { return sorted[len(sorted)/2] }

// medianAndRange formats durations in ascending order.
func medianAndRange(sorted []time.Duration) string {
	if len(sorted) == 1 {
		return dur(sorted[0])
	}
	return fmt.Sprintf("%s (%s to %s)", dur(median(sorted)), dur(sorted[0]), dur(sorted[len(sorted)-1]))
}

// millis formats a duration in milliseconds with two significant digits, without the unit.
func millis(d time.Duration) string {
	switch ms := float64(d) / float64(time.Millisecond); {
	case ms < 0.995:
		return fmt.Sprintf("%.2f", ms)
	case ms < 9.95:
		return fmt.Sprintf("%.1f", ms)
	default:
		return fmt.Sprintf("%.0f", ms)
	}
}
