package option

import (
	"encoding/json"
	"reflect"
)

// UnmarshalJSON reads each field by its tag, or by its name in Go as version 1.0 wrote it. A struct that embeds Limits
// inherits this method, and would read nothing else. It should embed a type of its own: type limits option.Limits.
func (l *Limits) UnmarshalJSON(data []byte) error {
	type plain Limits
	return unmarshalBothNames(data, (*plain)(l))
}

// UnmarshalJSON reads both names of each field, like [Limits.UnmarshalJSON].
func (t *PoolTimeouts) UnmarshalJSON(data []byte) error {
	type plain PoolTimeouts
	return unmarshalBothNames(data, (*plain)(t))
}

// UnmarshalJSON reads both names of each field, like [Limits.UnmarshalJSON].
func (t *FrontendTimeouts) UnmarshalJSON(data []byte) error {
	type plain FrontendTimeouts
	return unmarshalBothNames(data, (*plain)(t))
}

// unmarshalBothNames decodes data into a struct, first as if it had no tags. So a tag wins if data has both names.
func unmarshalBothNames[T any](data []byte, into *T) error {
	var fields []reflect.StructField
	for f := range reflect.TypeFor[T]().Fields() {
		fields = append(fields, reflect.StructField{Name: f.Name, Type: f.Type})
	}
	untagged := reflect.ValueOf(into).Convert(reflect.PointerTo(reflect.StructOf(fields)))
	if err := json.Unmarshal(data, untagged.Interface()); err != nil {
		return err
	}
	return json.Unmarshal(data, into)
}
