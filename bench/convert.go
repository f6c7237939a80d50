package bench

import (
	"reflect"

	"example.com/distlock/bench/internal/results"
)

// The internal packages cannot import this one, so package results repeats the types of a Report.
// Aliases would be shorter, but apidiff takes a type that moves behind an alias for an incompatible
// change, and go doc would not show its fields.

// publicReport returns r in the types of this package.
func publicReport(r *results.Report) *Report {
	var out Report
	convert(reflect.ValueOf(&out).Elem(), reflect.ValueOf(*r))
	for i, res := range r.Results {
		out.Results[i].missing, out.Results[i].lacks = res.Missing, res.Lacks
	}
	return &out
}

// internal returns r in the types of package results.
func (r *Report) internal() *results.Report {
	var out results.Report
	convert(reflect.ValueOf(&out).Elem(), reflect.ValueOf(*r))
	for i, res := range r.Results {
		out.Results[i].Missing, out.Results[i].Lacks = res.missing, res.lacks
	}
	return &out
}

// convert sets to, which must be zero, to the value of from. Their types must have the same
// structure. It skips the fields that only one of them exports.
func convert(to, from reflect.Value) {
	switch {
	case from.CanConvert(to.Type()):
		to.Set(from.Convert(to.Type()))
	case from.Kind() == reflect.Struct:
		for field, value := range to.Fields() {
			if source := from.FieldByName(field.Name); field.IsExported() && source.IsValid() {
				convert(value, source)
			}
		}
	case from.IsNil():
	case from.Kind() == reflect.Pointer:
		to.Set(reflect.New(to.Type().Elem()))
		convert(to.Elem(), from.Elem())
	default:
		to.Set(reflect.MakeSlice(to.Type(), from.Len(), from.Len()))
		for i := range from.Len() {
			convert(to.Index(i), from.Index(i))
		}
	}
}
