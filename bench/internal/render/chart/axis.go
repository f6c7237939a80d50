package chart

import (
	"cmp"
	"math"
	"slices"
	"unicode/utf8"

	"github.com/go-analyze/charts/chartdraw"
)

// An Axis describes an axis. Its range follows from the values. A linear axis starts at 0.
type Axis struct {
	Name   string // quantity and unit
	Log    bool
	Format func(float64) string // formats the labels of ticks

	// Ticks are the values that get a label. Default: round numbers.
	Ticks []float64
}

// Shows reports whether v has a place on the axis. Charts leave out other values.
func (a Axis) Shows(v float64) bool {
	return !math.IsInf(v, 0) && (v > 0 || v == 0 && !a.Log)
}

// A scale maps values to positions. It replaces chartdraw.LogarithmicRange, which is
// logarithmic only if it starts at 0.
type scale struct {
	chartdraw.ContinuousRange // of the logarithms, if the axis is logarithmic

	axis Axis // with ticks
}

// fit returns a scale of the given length that has room for values. room returns how much of
// that length a label needs.
func (a Axis) fit(values []float64, length int, room func(label string) int) *scale {
	values = slices.DeleteFunc(slices.Concat(values, a.Ticks), func(v float64) bool { return !a.Shows(v) })
	if len(values) == 0 {
		values = []float64{1}
	}
	s := &scale{axis: a}
	s.Domain = length
	lo, hi := s.flatten(slices.Min(values)), s.flatten(slices.Max(values))
	margin := cmp.Or((hi-lo)/20, 1) // keeps markers off the ends
	var choices [][]float64
	switch {
	case len(a.Ticks) > 0:
		s.Min, s.Max = lo-margin, hi+margin
		return s
	case a.Log:
		margin = max(0.1, (1-(hi-lo))/2) // less than a power of ten would magnify noise
		s.Min, s.Max = lo-margin, hi+margin
		choices = logTicks(s.Min, s.Max)
	default:
		s.Max = cmp.Or(hi*1.05, 1)
		choices = linearTicks(s.Max)
	}
	for _, s.axis.Ticks = range choices {
		if !s.crowded(room) {
			break
		}
	}
	return s
}

// across and along return the room that a label needs on a vertical and on a horizontal axis.
func across(string) int      { return 2 * textHeight }
func along(label string) int { return 15*utf8.RuneCountInString(label) + 12 }

// crowded reports whether the labels of two ticks are too close.
func (s *scale) crowded(room func(label string) int) bool {
	ticks := s.GetTicks(nil)
	for i := 1; i < len(ticks); i++ {
		a, b := ticks[i-1], ticks[i]
		if s.Translate(b.Value)-s.Translate(a.Value) < (room(a.Label)+room(b.Label))/2 {
			return true
		}
	}
	return false
}

// logTicks returns lists of round numbers between two logarithms, the longest list first.
func logTicks(lo, hi float64) (choices [][]float64) {
	for _, c := range []struct {
		powers int
		steps  []float64
	}{{1, []float64{1, 2, 5}}, {1, []float64{1, 3}}, {1, []float64{1}}, {2, []float64{1}}, {3, []float64{1}}} {
		var ticks []float64
		for exp := int(math.Floor(lo)); float64(exp) <= hi; exp++ {
			for _, step := range c.steps {
				if v := step * math.Pow10(exp); exp%c.powers == 0 && math.Log10(v) >= lo && math.Log10(v) <= hi {
					ticks = append(ticks, v)
				}
			}
		}
		if len(ticks) > 1 {
			choices = append(choices, ticks)
		}
	}
	return choices
}

// linearTicks returns lists of round numbers from 0 to hi, the longest list first.
func linearTicks(hi float64) (choices [][]float64) {
	power := math.Pow10(int(math.Floor(math.Log10(hi))))
	for _, factor := range []float64{0.2, 0.5, 1, 2, 5} {
		var ticks []float64
		for i := 0.0; i*factor*power <= hi; i++ {
			ticks = append(ticks, i*factor*power)
		}
		choices = append(choices, ticks)
	}
	return choices
}

func (s *scale) flatten(v float64) float64 {
	if s.axis.Log {
		return math.Log10(v)
	}
	return v
}

// Translate returns the distance of v from the start of the axis.
func (s *scale) Translate(v float64) int {
	if !s.axis.Shows(v) { // chartdraw asks for 0 on any axis
		return 0
	}
	return s.ContinuousRange.Translate(s.flatten(v))
}

// GetTicks implements chartdraw.TicksProvider.
func (s *scale) GetTicks(chartdraw.ValueFormatter) []chartdraw.Tick {
	var ticks []chartdraw.Tick
	for _, v := range s.axis.Ticks {
		ticks = append(ticks, chartdraw.Tick{Value: v, Label: s.axis.Format(v)})
	}
	return ticks
}

// horizontal returns an x axis with this scale.
func (s *scale) horizontal() chartdraw.XAxis {
	return chartdraw.XAxis{
		Range: s, Style: chartdraw.Style{ClassName: "axis middle"},
		Name: s.axis.Name, NameStyle: chartdraw.Style{ClassName: "name middle"},
		GridMajorStyle: chartdraw.Hidden(), GridMinorStyle: chartdraw.Hidden(), // their lines cannot have a class
	}
}

// vertical returns a y axis with this scale, without its name.
func (s *scale) vertical() chartdraw.YAxis {
	return chartdraw.YAxis{
		Range: s, Style: chartdraw.Style{ClassName: "axis end y"},
		Zero:           chartdraw.GridLine{Style: chartdraw.Hidden()},
		GridMajorStyle: chartdraw.Hidden(), GridMinorStyle: chartdraw.Hidden(),
	}
}
