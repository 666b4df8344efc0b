package option

import (
	"reflect"
	"strconv"
	"time"
)

// SetDefaults fills in the defaults of one of this package's structs. It changes a field only if the field is zero and
// zero is not a valid value for it. So a number whose lower bound is 0 stays 0, and false stays false.
func SetDefaults[T any](options *T) {
	for f, v := range reflect.ValueOf(options).Elem().Fields() {
		def, low := f.Tag.Get("default"), f.Tag.Get("min")
		switch {
		case def == "" || !v.IsZero():
		case v.Kind() == reflect.String:
			v.SetString(def)
		case v.CanInt() && number(low) > 0:
			v.SetInt(number(def))
		}
	}
}

// number parses a whole number or a duration in a tag.
func number(s string) int64 {
	if d, err := time.ParseDuration(s); err == nil {
		return int64(d)
	}
	n, _ := strconv.ParseInt(s, 10, 64)
	return n
}
