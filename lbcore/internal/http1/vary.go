package http1

import (
	"bytes"
	"slices"
)

// AddVary makes f add a name to Vary, unless the response would have that name or "*" there after f's changes so far. r is
// nil for a local reply.
func (f *Fields) AddVary(r *Response, name string) {
	covers := func(field, value []byte) bool {
		return equalFold(field, "vary") && (listHas(value, []byte(name)) || listHas(value, []byte("*")))
	}
	for line := range bytes.Lines(f.lines) {
		if field, value, _ := bytes.Cut(bytes.TrimSpace(line), []byte(":")); covers(field, value) {
			return
		}
	}
	if r != nil && !slices.Contains(f.names, "vary") {
		for i := range r.fields {
			if !r.fields[i].named && covers(r.Field(i)) {
				return
			}
		}
	}
	f.lines = append(append(append(f.lines, "Vary: "...), name...), "\r\n"...)
}
