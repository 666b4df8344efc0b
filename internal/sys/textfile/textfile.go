// Package textfile decodes text files, whatever a person's editor adds to them. Every file that people write for Tandem
// goes through [Decode].
package textfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"strings"
	"unicode"
	"unicode/utf16"
)

// ErrZeros says that a file is binary, or UTF-16 without a byte order mark.
var ErrZeros = errors.New("it is no text: it has zero bytes; if it was saved as UTF-16, save it as UTF-8")

// Decode returns the text of a file in UTF-8. The file may begin with a byte order mark, and with one it may also be
// UTF-16. Its lines may end with a carriage return alone, as on old Macs. Other bytes stay unchanged, even if they are
// not valid UTF-8: the caller knows whether that matters.
func Decode(data []byte) ([]byte, error) {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		order = binary.BigEndian
	case bytes.IndexByte(data, 0) >= 0:
		return nil, ErrZeros
	}
	if order != nil {
		units := make([]uint16, len(data)/2-1)
		for i := range units {
			units[i] = order.Uint16(data[2*i+2:])
		}
		data = []byte(string(utf16.Decode(units)))
	}
	data = bytes.TrimPrefix(data, []byte("\uFEFF"))
	if !bytes.Contains(data, []byte("\n")) {
		data = bytes.ReplaceAll(data, []byte("\r"), []byte("\n"))
	}
	return data, nil
}

// Trim removes invisible characters from both ends of a line: all kinds of spaces, and zero-width characters, which
// come with text copied from a web page or a chat.
func Trim(line string) string {
	return strings.TrimFunc(line, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}
