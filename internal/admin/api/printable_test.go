package api

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"
)

func FuzzPrintable(f *testing.F) {
	for _, doc := range []string{`"a\u001B[2J\b\f\r\n\u000a\u009b"`, "\"\x7f\u009b\"\n", `"C:\\new \"é\" \\u001b\t"`, `"\`} {
		f.Add([]byte(doc))
	}
	control := func(r rune) bool { return unicode.IsControl(r) && r != '\t' }
	f.Fuzz(func(t *testing.T, doc []byte) {
		var before, after string
		err := json.Unmarshal(Printable(doc, " "), &after)
		if json.Unmarshal(doc, &before) != nil {
			return
		}
		if err != nil || strings.ContainsFunc(after, control) || !strings.ContainsFunc(before, control) && after != before {
			t.Errorf("%q became %q, %v", before, after, err)
		}
	})
}
