package pinned

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

// value is a line of a file of [Values].
type value struct {
	Type   string
	JSON   json.RawMessage
	Fields map[string]string // what the release has read from it, by the path of each field in Go
}

// Values checks that what each release has written as JSON gives the same values in Go today. Unlike [JSON], it allows a
// field a second name, and notices two that were swapped. The %s in path stands for the release.
func Values(t *testing.T, path string, types map[string]reflect.Type) {
	t.Helper()
	if release := pinning(); release != "" {
		if err := os.WriteFile(fmt.Sprintf(path, release), encodeValues(types), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for i, release := range Releases {
		text, err := os.ReadFile(fmt.Sprintf(path, release))
		if err != nil || len(text) == 0 {
			t.Fatalf("release %s has no values: %v", release, err)
		}
		for line := range strings.Lines(string(text)) {
			var was value
			if err := json.Unmarshal([]byte(line), &was); err != nil || types[was.Type] == nil {
				t.Fatalf("%s of %s is gone: %v", was.Type, release, err)
			}
			now, err := decodeFields(was.JSON, types[was.Type])
			if err != nil {
				t.Errorf("%s of %s cannot be read any more: %v", was.Type, release, err)
			}
			for field, want := range was.Fields {
				if now[field] != want {
					t.Errorf("%s%s was read as %q in %s, and is now %q", was.Type, field, want, release, now[field])
				}
			}
			if i == len(Releases)-1 { // it must read what this version writes, too
				checkSample(t, was.Type, was.JSON, reflect.Zero(types[was.Type]).Interface())
			}
		}
	}
}

// encodeValues returns a line for each type that can be stored as JSON. One with a function or a channel cannot.
func encodeValues(types map[string]reflect.Type) (lines []byte) {
	for _, name := range slices.Sorted(maps.Keys(types)) {
		full := reflect.New(types[name])
		new(numberer).fill(full.Elem(), 0)
		text, err := json.Marshal(full.Interface())
		if err != nil {
			continue
		}
		if fields, err := decodeFields(text, types[name]); err == nil && len(fields) > 0 {
			line, _ := json.Marshal(value{name, text, fields})
			lines = append(append(lines, line...), '\n')
		}
	}
	return lines
}

func decodeFields(text []byte, t reflect.Type) (map[string]string, error) {
	v, fields := reflect.New(t), map[string]string{}
	err := json.Unmarshal(text, v.Interface())
	addFields(fields, "", v)
	return fields, err
}

func isText(v reflect.Value) bool {
	return v.Kind() == reflect.Struct && v.Type().Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// addFields adds all values below v that are not zero.
func addFields(to map[string]string, path string, v reflect.Value) {
	switch kind := v.Kind(); {
	case v.IsZero():
	case kind == reflect.Pointer:
		addFields(to, path, v.Elem())
	case kind == reflect.Slice || kind == reflect.Array:
		if v.Len() > 0 {
			addFields(to, path, v.Index(0))
		}
	case kind == reflect.Map:
		for key, item := range v.Seq2() {
			addFields(to, fmt.Sprintf("%s[%v]", path, key), item)
		}
	case kind == reflect.Struct && !isText(v):
		for _, f := range reflect.VisibleFields(v.Type()) {
			if field, err := v.FieldByIndexErr(f.Index); err == nil && f.IsExported() && !f.Anonymous {
				addFields(to, path+"."+f.Name, field)
			}
		}
	case v.CanInt() || v.CanUint():
		to[path] = fmt.Sprintf("%d", v.Interface()) // the words of a method String may change
	default:
		to[path] = fmt.Sprint(v)
	}
}

// numberer gives each number and text another value.
type numberer struct{ last int }

// fill fills v, which lies in depth structs. Those that lie deeper than the second one have lines of their own.
func (n *numberer) fill(v reflect.Value, depth int) {
	n.last = n.last%127 + 1
	switch kind := v.Kind(); {
	case !v.CanSet():
	case isText(v), kind == reflect.Bool:
		fill(v)
	case kind == reflect.Struct && depth < 2:
		for _, field := range v.Fields() {
			n.fill(field, depth+1)
		}
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		n.fill(v.Elem(), depth)
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		n.fill(v.Index(0), depth)
	case kind == reflect.Array:
		n.fill(v.Index(0), depth)
	case kind == reflect.Map:
		key, item := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		n.fill(key, depth)
		n.fill(item, depth)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, item)
	case kind == reflect.String:
		v.SetString(fmt.Sprint("t", n.last))
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(n.last).Convert(v.Type()))
	}
}
