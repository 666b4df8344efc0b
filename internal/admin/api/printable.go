package api

import (
	"bytes"
	"strconv"
	"unicode"
	"unicode/utf8"
)

// Printable returns a JSON document whose strings cannot control a terminal. A line feed in them becomes lineFeed, which must
// be valid within a JSON string. Tabs stay, and other control characters become dots.
func Printable(doc []byte, lineFeed string) []byte {
	out := bytes.NewBuffer(make([]byte, 0, len(doc)))
	for len(doc) > 0 {
		plain := 0
		for plain < len(doc)-1 && doc[plain] < '\x7f' && doc[plain] != '\\' { // as nearly all of a document is
			plain++
		}
		out.Write(doc[:plain])
		doc = doc[plain:]
		r, size, escaped := nextRune(doc)
		switch {
		case escaped && r == '\n':
			out.WriteString(lineFeed)
		case unicode.IsControl(r) && r != '\t' && (escaped || r > ' '): // the others are white space between values, or invalid
			out.WriteRune('·')
		default:
			out.Write(doc[:size])
		}
		doc = doc[size:]
	}
	return out.Bytes()
}

// nextRune decodes the first character or escape sequence of a JSON text that is not empty.
func nextRune(b []byte) (r rune, size int, escaped bool) {
	if b[0] != '\\' || len(b) < 2 {
		r, size = utf8.DecodeRune(b)
		return r, size, false
	}
	if b[1] == 'u' && len(b) >= 6 {
		if n, err := strconv.ParseUint(string(b[2:6]), 16, 16); err == nil {
			return rune(n), 6, true
		}
	}
	if i := bytes.IndexByte([]byte("bfnr"), b[1]); i >= 0 {
		return rune("\b\f\n\r"[i]), 2, true
	}
	return '\\', 2, true // one that stands for no control character but a tab
}
