package logformat

import (
	"slices"
	"strings"
	"testing"
)

func TestAFormatIsSplitIntoTextsAndPlaceholders(t *testing.T) {
	got, err := Parse(`5%% %ci:%{+Q}o%[src_port] %{-Q,+E}[req.hdr(X-A)]`, InLog)
	want := Format{{Text: "5%"}, {Text: " "}, {Name: "ci"}, {Text: ":"}, {Name: "cp", Quote: true}, {Text: " "}, {Name: Header, Header: "x-a", Escape: true}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestWhatHasNoValueIsRefusedWithItsCause(t *testing.T) {
	for _, c := range []struct {
		text string
		use  Use
		want string
	}{
		{"100%", InLog, "%%"},
		{"%cix", InLog, "no placeholder %cix"},
		{"%[src", InLog, "no ]"},
		{"%{+X}ci", InLog, "no option"},
		{"%[var(txn.a)]", InLog, "no variables"},
		{"%[req.hdr(a),lower]", InLog, "no converters"},
		{"%[req.hdr(a,1)]", InLog, "no placeholder"},
		{"%[hdr(a)]", InLog, "header of the response"},
		{"%ST", InRequest, "no value in a request"},
		{"%[path]", InResponse, "no value in a response"},
		{"a\nb", InLog, "one line"},
		{strings.Repeat("%[req.hdr(a)]", MaxHeaders+1), InLog, "at most"},
	} {
		if _, err := Parse(c.text, c.use); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want %q", c.text, err, c.want)
		}
	}
}
