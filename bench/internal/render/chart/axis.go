package chart

import (
	"cmp"
	"image"
	"math"
	"slices"
	"unicode/utf8"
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

// A scale maps values to positions.
type scale struct {
	axis     Axis    // with ticks
	from, to float64 // logarithms, if the axis is logarithmic
	length   int
}

// fit returns a scale of the given length that has room for values. room returns how much of
// that length a label needs.
func (a Axis) fit(values []float64, length int, room func(label string) int) *scale {
	values = slices.DeleteFunc(slices.Concat(values, a.Ticks), func(v float64) bool { return !a.Shows(v) })
	if len(values) == 0 {
		values = []float64{1}
	}
	s := &scale{axis: a, length: length}
	lo, hi := s.flatten(slices.Min(values)), s.flatten(slices.Max(values))
	margin := cmp.Or((hi-lo)/20, 1) // keeps markers off the ends
	var choices [][]float64
	switch {
	case len(a.Ticks) > 0:
		s.from, s.to = lo-margin, hi+margin
		return s
	case a.Log:
		margin = max(0.1, (1-(hi-lo))/2) // less than a power of ten would magnify noise
		s.from, s.to = lo-margin, hi+margin
		choices = logTicks(s.from, s.to)
	default:
		s.to = cmp.Or(hi*1.05, 1)
		choices = linearTicks(s.to)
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
	ticks := s.axis.Ticks
	for i := 1; i < len(ticks); i++ {
		a, b := ticks[i-1], ticks[i]
		if s.offset(b)-s.offset(a) < (room(s.axis.Format(a))+room(s.axis.Format(b)))/2 {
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

// offset returns the distance of v from the start of the axis, or 0 if v has no place on it.
func (s *scale) offset(v float64) int {
	if !s.axis.Shows(v) {
		return 0
	}
	return int(math.Ceil((s.flatten(v) - s.from) / (s.to - s.from) * float64(s.length)))
}

// drawHorizontal draws an x axis that starts at origin, with its labels and its name below it.
func (s *scale) drawHorizontal(p *pen, origin image.Point) {
	const tickLength, labelsBelow, nameBelow = 5, 24, 56
	p.line("axis", origin, origin.Add(image.Pt(s.length, 0)))
	for _, v := range s.axis.Ticks {
		at := origin.Add(image.Pt(s.offset(v), 0))
		p.line("axis", at, at.Add(image.Pt(0, tickLength)))
		p.text("middle", s.axis.Format(v), at.Add(image.Pt(0, labelsBelow)))
	}
	p.text("name middle", s.axis.Name, origin.Add(image.Pt(s.length/2, nameBelow)))
}
