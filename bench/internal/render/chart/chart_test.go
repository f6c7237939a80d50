package chart

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func number(v float64) string { return fmt.Sprint(v) }

// find draws c and returns the number that pattern captures at each match.
func find(c Chart, pattern string) []float64 {
	svg := SVG(c, "")
	var all []float64
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(svg, -1) {
		v, _ := strconv.ParseFloat(m[1], 64)
		all = append(all, v)
	}
	return all
}

func TestMarkersLieOnTheirGridLines(t *testing.T) {
	axis := Axis{Log: true, Format: number, Ticks: []float64{100, 1000, 10_000}}
	style := Style{Color: Vermillion}
	lines := Lines{X: Axis{Format: number}, Y: axis, Series: []Series{{style, []Point{{X: 1, Y: 100}, {X: 2, Y: 1000}, {X: 3, Y: 10_000}}}}}
	rows := Rows{X: axis, Groups: []Group{{Rows: []Row{{Style: style, Markers: axis.Ticks}}}}}
	for name, tt := range map[string]struct{ markers, grid []float64 }{
		"lines": {find(lines, `cy="(\d+)"`), find(lines, `(\d+)" class="grid"`)},
		"rows":  {find(rows, `cx="(\d+)"`), find(rows, `(\d+) \d+" class="grid"`)},
	} {
		at := tt.markers
		if len(at) != 3 || !slices.Equal(at, tt.grid) {
			t.Fatalf("%s: markers at %v, grid at %v", name, at, tt.grid)
		}
		if a, b := at[1]-at[0], at[2]-at[1]; math.Abs(a) < 100 || math.Abs(a-b) > 2 {
			t.Errorf("%s: powers of ten at %v, want equal steps", name, at)
		}
	}
}

func TestLineIsInterruptedWithoutAValue(t *testing.T) {
	for _, missing := range []Point{{X: 3, Y: 1, Gap: true}, {X: 3, Y: 0}, {X: 3, Y: math.NaN()}, {X: 3, Y: math.Inf(1)}} {
		svg := SVG(Lines{X: Axis{Format: number}, Y: Axis{Log: true, Format: number},
			Series: []Series{{Points: []Point{{X: 1, Y: 1}, {X: 2, Y: 1}, missing, {X: 4, Y: 1}, {X: 5, Y: 1}}}}}, "")
		if lines, markers := strings.Count(svg, `class="line`), strings.Count(svg, `class="marker`); lines != 2 || markers != 4 {
			t.Errorf("%+v: %d lines, %d markers; want 2 lines and 4 markers", missing, lines, markers)
		}
	}
}

func TestTextIsEscaped(t *testing.T) {
	const text = `"><script>`
	rows := []Row{{Label: text, Value: text, Markers: []float64{1}}}
	axis := Axis{Name: text, Format: func(float64) string { return text }}
	if svg := SVG(Rows{X: axis, Column: text, Groups: []Group{{Heading: text, Rows: rows}}}, text); strings.Contains(svg, "<script") {
		t.Error(svg)
	}
}

func TestAxisHasRoomForItsValues(t *testing.T) {
	for _, log := range []bool{false, true} {
		for _, values := range [][]float64{{1}, {0.7, 1.2}, {999, 1001}, {150, 90_000}, {1, 1e11}} {
			s := Axis{Log: log, Format: func(float64) string { return "100 ms" }}.fit(values, 410, along)
			if len(s.axis.Ticks) < 2 || s.crowded(along) {
				t.Errorf("log %v, %v: ticks %v, want at least 2 that leave room for labels", log, values, s.axis.Ticks)
			}
			for _, v := range slices.Concat(values, s.axis.Ticks) {
				if at := s.offset(v); at < 0 || at > 410 {
					t.Errorf("log %v, %v: %v is at %d of 410", log, values, v, at)
				}
			}
		}
	}
}
