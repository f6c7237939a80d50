// Package format formats the numbers and texts of the benchmark for readers.
package format

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"example.com/distlock/bench/internal/results"
)

// Duration formats a duration with two or three significant digits.
func Duration(d time.Duration) string {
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

// Count formats a number with three significant digits and thousands separators.
func Count(v float64) string {
	if v < 100 {
		return fmt.Sprintf("%.3g", v)
	}
	step := math.Pow(10, math.Floor(math.Log10(v))-2)
	return Thousands(int(math.Round(v/step) * step))
}

// Thousands formats n with thousands separators.
func Thousands(n int) string {
	s := strconv.Itoa(n)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// Percent formats a share between 0 and 1.
func Percent(v float64) string {
	if v > 0 && v < 0.001 {
		return "<0.1 %"
	}
	return fmt.Sprintf("%.1f %%", 100*v)
}

// Spread returns half the range of values, as a share of their mean.
func Spread[T ~int64 | float64](values []T) string { return plusMinus(spread(values)) }

// noSpread is the spread of values that have none. It is less than any other.
const noSpread = -1.0

func spread[T ~int64 | float64](values []T) float64 {
	var sum float64
	for _, v := range values {
		sum += float64(v)
	}
	if len(values) < 2 || sum == 0 {
		return noSpread
	}
	half := float64(slices.Max(values)-slices.Min(values)) / 2
	return half * float64(len(values)) / sum
}

func plusMinus(share float64) string {
	if share == noSpread {
		return ""
	}
	return fmt.Sprintf(" ±%.0f %%", 100*share)
}

// Rate formats the throughput of a load with the spread of its rounds.
func Rate(l results.Load) string { return Count(l.CyclesPerSecond) + Spread(l.Rates) }

// LocksPerSecond is like [Rate], but has the unit.
func LocksPerSecond(l results.Load) string {
	return Count(l.CyclesPerSecond) + " locks/s" + Spread(l.Rates)
}

// Millis formats a duration in milliseconds with two significant digits, without the unit.
func Millis(d time.Duration) string {
	switch ms := float64(d) / float64(time.Millisecond); {
	case ms < 0.995:
		return fmt.Sprintf("%.2f", ms)
	case ms < 9.95:
		return fmt.Sprintf("%.1f", ms)
	default:
		return fmt.Sprintf("%.0f", ms)
	}
}

// Medians formats the median at each distance. The spreads of their rounds are a detail.
func Medians(l results.Latencies) string {
	if !l.Direct.Ran {
		return ""
	}
	medians, spreads := []string{"–", "–", "–"}, []string{" –", " –", " –"}
	for i, o := range []results.Outcome[results.Latency]{l.Direct, l.Near, l.Far} {
		if o.Ran {
			medians[i], spreads[i] = Millis(o.Value.Acquire.P50), cmp.Or(Spread(o.Value.Medians), spreads[i])
		}
	}
	return WithDetails(strings.Join(medians, " / ")+" ms", "spread"+strings.Join(spreads, " /"))
}

// BriefMedians is like [Medians], but leaves out the unit, and has only the widest spread.
func BriefMedians(l results.Latencies) string {
	if !l.Direct.Ran {
		return ""
	}
	parts, widest := []string{"–", "–", "–"}, noSpread
	for i, o := range []results.Outcome[results.Latency]{l.Direct, l.Near, l.Far} {
		if o.Ran {
			parts[i], widest = Millis(o.Value.Acquire.P50), max(widest, spread(o.Value.Medians))
		}
	}
	return strings.Join(parts, "/") + plusMinus(widest)
}

// OrUnknown returns the version of a server, or says that it is unknown.
func OrUnknown(version string) string {
	if version == "" {
		return "unknown version"
	}
	return version
}

// Printable replaces control characters with spaces. The errors of servers may have any.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, s)
}
