package checksum

import (
	"testing"
)

// The bytes are those of the example in RFC 1071, section 3.
func TestTheChecksumIsThatOfRFC1071(t *testing.T) {
	head, rest := []byte{0x00, 0x01, 0xf2, 0x03}, []byte{0xf4, 0xf5, 0xf6, 0xf7}
	for name, c := range map[string]struct{ got, want uint16 }{
		"the example":       {Internet(head, rest), ^uint16(0xddf2)},
		"an odd length":     {Internet(head, rest[:3]), ^uint16(0xdcfb)},
		"with its checksum": {Internet(head, rest, []byte{0x22, 0x0d}), 0},
	} {
		if c.got != c.want {
			t.Errorf("%s: %#04x, want %#04x", name, c.got, c.want)
		}
	}
}
