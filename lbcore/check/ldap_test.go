package check

import "testing"

const (
	bound       = "\x30\x0c\x02\x01\x01\x61\x07\x0a\x01\x00\x04\x00\x04\x00"
	boundLong   = "\x30\x84\x00\x00\x00\x10\x02\x01\x01\x61\x84\x00\x00\x00\x07\x0a\x01\x00\x04\x00\x04\x00" // as Active Directory writes it
	notAllowed  = "\x30\x10\x02\x01\x01\x61\x0b\x0a\x01\x30\x04\x00\x04\x04no\x1b!"
	disconnects = "\x30\x0c\x02\x01\x00\x78\x07\x0a\x01\x34\x04\x00\x04\x00"
)

func TestLDAP(t *testing.T) {
	q := Question{Kind: LDAP}
	for _, tc := range []struct {
		name, answer string
		hold         bool
		want         string
	}{
		{"bound", bound, true, ""},
		{"bound, with long lengths", boundLong, true, ""},
		{"anonymous binds are not allowed", notAllowed, true, `the anonymous bind failed with LDAP result code 48: "no\x1b!"`},
		{"it is about to stop", disconnects, true, "the response is not an LDAP bind response"},
		{"another protocol", "220 smtp.example ESMTP\r\n", true, `the response is not an LDAP bind response: "220 smtp`},
		{"half an answer", bound[:9], false, "no answer: the connection ended"},
		{"a length beyond the bound", "\x30\x84\x7f\xff\xff\xff", true, "the response is not an LDAP bind response"},
	} {
		wantReason(t, tc.name, probe(t, q, raw(t, tc.answer, tc.hold), nil), tc.want)
	}
}

// Any bytes: no panic, and the result does not depend on how the response is cut into pieces.
func FuzzBindAnswer(f *testing.F) {
	for _, s := range []string{bound, boundLong, notAllowed, disconnects, "\x30\x80\x00\x00"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		code, words, more := parseBindResponse(b)
		for n := range b {
			c, w, early := parseBindResponse(b[:n])
			if !early && (more || c != code || string(w) != string(words)) {
				t.Fatalf("% x: %d %q (%v), and of its first %d bytes %d %q", b, code, words, more, n, c, w)
			}
		}
	})
}
