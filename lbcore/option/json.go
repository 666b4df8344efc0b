package option

import (
	"encoding/json"
	"reflect"
)

// UnmarshalJSON accepts each field under the name in its JSON tag, or under its Go name, which Tandem 1.0 writes. A
// struct that embeds Limits inherits this method, so its other fields would not be decoded. Such a struct should embed
// a derived type instead: type limits option.Limits.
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

// unmarshalBothNames decodes data into a struct twice: first by the Go names of the fields, then by their tags. So the
// tag's name wins if data has both names.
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
