// Package trace reads and writes the header field by which services tell each other which trace a request belongs to
// (W3C Trace Context, Level 1).
package trace

import "encoding/hex"

// Context is the content of the traceparent header field.
type Context struct {
	Trace   [16]byte
	Span    [8]byte // the span of the request's sender
	Sampled bool    // the sender records this trace
}

// Len is the length of the field's value.
const Len = 55

// Parse reads a value. ok is false if it does not name a trace that a request can join.
func Parse(v []byte) (c Context, ok bool) {
	if len(v) < Len || v[2] != '-' || v[35] != '-' || v[52] != '-' {
		return c, false
	}
	var version, flags [1]byte
	for _, part := range []struct {
		to   []byte
		from []byte
	}{{version[:], v[:2]}, {c.Trace[:], v[3:35]}, {c.Span[:], v[36:52]}, {flags[:], v[53:55]}} {
		for _, b := range part.from {
			if b >= 'A' && b <= 'F' { // hex.Decode accepts upper case, but the standard does not
				return Context{}, false
			}
		}
		if _, err := hex.Decode(part.to, part.from); err != nil {
			return Context{}, false
		}
	}
	later := version[0] > 0 // a version after 00 may have more fields, after another "-"
	badSuffix := len(v) > Len && (!later || v[Len] != '-')
	zeroID := c.Trace == [16]byte{} || c.Span == [8]byte{}
	if version[0] == 0xff || badSuffix || zeroID {
		return Context{}, false
	}
	c.Sampled = flags[0]&1 != 0
	return c, true
}

// Append appends the value for c.
func Append(dst []byte, c *Context) []byte {
	dst = hex.AppendEncode(append(dst, "00-"...), c.Trace[:])
	dst = hex.AppendEncode(append(dst, '-'), c.Span[:])
	if c.Sampled {
		return append(dst, "-01"...)
	}
	return append(dst, "-00"...)
}
