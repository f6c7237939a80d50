//go:build compat

package main

import (
	"reflect"

	"example.com/distlock/bench"
)

// fullReport returns a report in which no field is empty. That of a real run would omit some.
func fullReport() *bench.Report {
	var r bench.Report
	fill(reflect.ValueOf(&r).Elem())
	return &r
}

// fill sets all exported parts of v to fixed values other than zero, and returns v.
func fill(v reflect.Value) reflect.Value {
	filled := func(t reflect.Type) reflect.Value { return fill(reflect.New(t).Elem()) }
	switch t := v.Type(); t.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fill(value)
			}
		}
	case reflect.Pointer:
		v.Set(filled(t.Elem()).Addr())
	case reflect.Slice:
		v.Set(reflect.Append(v, filled(t.Elem())))
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(filled(t.Key()), filled(t.Elem()))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString("text")
	default: // a number
		v.Set(reflect.ValueOf(7).Convert(t))
	}
	return v
}
