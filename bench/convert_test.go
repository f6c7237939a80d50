package bench

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"example.com/distlock/bench/internal/results"
)

// shape lists the paths and types of the scalars in t.
func shape(path string, t reflect.Type) (all []string) {
	switch {
	case t.Kind() == reflect.Pointer, t.Kind() == reflect.Slice:
		return shape(path+"/"+t.Kind().String(), t.Elem())
	case t.Kind() != reflect.Struct, t == reflect.TypeFor[time.Time]():
		return []string{path + " " + strings.NewReplacer("bench.", "", "results.", "").Replace(t.String())}
	}
	for field := range t.Fields() {
		all = append(all, shape(path+"."+field.Name, field.Type)...)
	}
	return all
}

// convert would drop a field that only one of the two reports has.
func TestReportsHaveTheSameFields(t *testing.T) {
	public, internal := shape("Report", reflect.TypeFor[Report]()), shape("Report", reflect.TypeFor[results.Report]())
	for i, field := range public {
		public[i] = strings.NewReplacer(".missing ", ".Missing ", ".lacks.", ".Lacks.").Replace(field)
	}
	for _, field := range slices.Concat(public, internal) {
		if slices.Contains(public, field) != slices.Contains(internal, field) {
			t.Errorf("only one of the packages bench and results has %s", field)
		}
	}
}

func TestVerdictsAreTheSame(t *testing.T) {
	for public, internal := range map[Verdict]results.Verdict{
		Reproduced: results.Reproduced, Borderline: results.Borderline, Differs: results.Differs, DependsOnLoad: results.DependsOnLoad,
		NotComparable: results.NotComparable, NotMeasured: results.NotMeasured, Violated: results.Violated,
	} {
		if string(public) != string(internal) {
			t.Errorf("%q is %q in package results", public, internal)
		}
	}
}

func TestConversionLosesNothing(t *testing.T) {
	want := full().internal()
	want.Results[0].Missing, want.Results[1].Loss.Skipped = "interrupted", "external"
	want.Results[0].Lacks.Fencing = true
	if got := publicReport(want).internal(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
