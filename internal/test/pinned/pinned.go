// Package pinned lists the releases, and holds this version to what the last one wrote. The present types must read its JSON,
// and write all of its fields again. New fields are allowed, and so are new lines in a list.
package pinned

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// Check compares types, by name, with a file that [Write] has made in the tree of a release.
func Check(t *testing.T, path string, types map[string]any) {
	t.Helper()
	var all map[string][]json.RawMessage
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	if err != nil || len(all) == 0 {
		t.Fatalf("%s has no types: %v", path, err)
	}
	for name, samples := range all {
		for _, sample := range samples {
			checkSample(t, name, sample, types[name])
		}
	}
}

// checkSample reads one sample into the type of v, and writes it again.
func checkSample(t *testing.T, name string, sample []byte, v any) {
	t.Helper()
	if v == nil {
		t.Errorf("%s is gone", name)
		return
	}
	now := reflect.New(reflect.TypeOf(v)).Interface()
	var want, got any
	err := json.Unmarshal(sample, now)
	again, err2 := json.Marshal(now)
	if err := errors.Join(err, err2, json.Unmarshal(sample, &want), json.Unmarshal(again, &got)); err != nil {
		t.Errorf("%s cannot be read any more: %v", name, err)
		return
	}
	for _, lost := range missing(name, want, got) {
		t.Error(lost)
	}
}

// Write pins types for a new release. Each gets a line with two samples: one empty, one with every field set.
func Write(path string, types map[string]any) error {
	var lines []string
	for _, name := range slices.Sorted(maps.Keys(types)) {
		full := reflect.New(reflect.TypeOf(types[name])).Elem()
		fill(full)
		samples, err := json.Marshal([]any{types[name], full.Interface()})
		if err != nil {
			return err
		}
		lines = append(lines, fmt.Sprintf("%q: %s", name, samples))
	}
	return os.WriteFile(path, []byte("{\n"+strings.Join(lines, ",\n")+"\n}\n"), 0o644)
}

// missing lists the parts of want that got lacks.
func missing(at string, want, got any) (out []string) {
	switch want := want.(type) {
	case map[string]any:
		got, ok := got.(map[string]any)
		if !ok {
			return []string{at + " is no object any more"}
		}
		for key, v := range want {
			if _, ok := got[key]; !ok {
				out = append(out, at+"."+key+" is gone")
				continue
			}
			out = append(out, missing(at+"."+key, v, got[key])...)
		}
		slices.Sort(out)
		return out
	case []any:
		got, ok := got.([]any)
		if !ok || len(got) != len(want) {
			return []string{at + " is no such list any more"}
		}
		for i, v := range want {
			out = append(out, missing(fmt.Sprintf("%s[%d]", at, i), v, got[i])...)
		}
		return out
	}
	if want != got {
		return []string{fmt.Sprintf("%s was %v and is %v", at, want, got)}
	}
	return nil
}

// Filled returns a value with every field of its JSON set. Each string is "text".
func Filled[T any]() (v T) {
	fill(reflect.ValueOf(&v).Elem())
	return v
}

// fill sets every field to a value other than zero.
func fill(v reflect.Value) {
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Date(2026, 11, 22, 18, 0, 0, 5, time.UTC)
		return
	case *netip.Addr:
		*p = netip.MustParseAddr("192.0.2.1")
		return
	case *netip.AddrPort:
		*p = netip.MustParseAddrPort("192.0.2.1:80")
		return
	case *netip.Prefix:
		*p = netip.MustParsePrefix("192.0.2.0/24")
		return
	case *json.RawMessage:
		*p = json.RawMessage(`{"raw":1}`)
		return
	case *[]byte:
		*p = []byte{0, 1, 0xff}
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() && !strings.HasPrefix(f.Tag.Get("json"), "-") {
				fill(v.Field(i))
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i))
		}
	case reflect.Map:
		value := reflect.New(v.Type().Elem()).Elem()
		fill(value)
		v.Set(reflect.MakeMap(v.Type()))
		key := reflect.New(v.Type().Key()).Elem()
		fill(key)
		v.SetMapIndex(key, value)
	case reflect.String:
		v.SetString("text")
	case reflect.Interface:
		v.Set(reflect.ValueOf("text"))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Float64:
		v.SetFloat(1.5)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64, reflect.Uint:
		v.SetUint(7)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		v.SetInt(7)
	default:
		panic("pinned: no value for " + v.Type().String())
	}
}
