// Package textfile decodes text files, whatever a person's editor adds to them. Every file that people write for Tandem
// goes through [Decode].
package textfile

import (
	"bytes"
	"errors"
	"strings"
	"unicode"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns the text of a file in UTF-8. The file may begin with a byte order mark, and with one it may also be
// UTF-16. If its lines end with a carriage return alone, they get a line feed: a file that begins with a comment would
// otherwise read as empty. Other bytes stay unchanged, even if they are not valid UTF-8.
func Decode(data []byte) []byte {
	text, _, _ := transform.Bytes(encoding.BOMOverride(transform.Nop), data) // it cannot fail: bad UTF-16 becomes U+FFFD
	if !bytes.Contains(text, []byte("\n")) {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n"))
	}
	return text
}

// ErrZeros says that a file is binary, or UTF-16 without a byte order mark.
var ErrZeros = errors.New("it is no text: it has zero bytes; if it was saved as UTF-16, save it as UTF-8")

// Check returns ErrZeros for a text with zero bytes. It is for formats whose parsers would accept them.
func Check(text []byte) error {
	if bytes.IndexByte(text, 0) >= 0 {
		return ErrZeros
	}
	return nil
}

// Trim removes invisible characters from both ends of a line: all kinds of spaces, and zero-width characters, which
// come with text copied from a web page or a chat.
func Trim(line string) string {
	return strings.TrimFunc(line, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}
