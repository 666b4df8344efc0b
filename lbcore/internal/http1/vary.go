package http1

import (
	"bytes"
	"slices"
)

// AddVary makes f add name to the response's Vary field. It does nothing if Vary, with f's changes so far, already
// lists that name or "*". r is nil for a local reply.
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
