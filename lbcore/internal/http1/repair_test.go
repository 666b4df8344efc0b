package http1

import (
	"strings"
	"testing"
)

// repairedResponses has untidy heads, and their clean forms.
var repairedResponses = [][2]string{
	{"\r\n\nHTTP/1.1 200 OK\r\n\r\n", response("")},
	{"HTTP/1.1  200 \tOK\r\n\r\n", response("")},
	{"HTTP/1.1\t200\tOK\n\n", response("")},
	{"HTTP/1.1 200 O\x01K\r\n\r\n", "HTTP/1.1 200 O K\r\n\r\n"},
	{"HTTP/1.2 200 OK\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n"},
	{"HTTP/2 404\r\nContent-Length: 0\r\n\r\n", "HTTP/1.0 404\r\nContent-Length: 0\r\n\r\n"},
	{response("A: b \r\n\t c\r\n d\r\nE: f\r\n"), response("A: b c d\r\nE: f\r\n")},
	{response("A: \n  b;\n  c;\n  \r\nContent-Length: 5\r\n"), response("A: b; c;\r\nContent-Length: 5\r\n")},
	{response("A: b\r\n Content-Length: 5\r\n"), response("A: b Content-Length: 5\r\n")},
	{response("A \t: b\r\nTransfer-Encoding: chunked\r\n"), response("A: b\r\nTransfer-Encoding: chunked\r\n")},
	{response("A: \x1b[2Jb\x7fc\x0b\r\n"), response("A: [2Jb c\r\n")},
}

func TestAnUntidyResponseMeansTheSameAsItsCleanForm(t *testing.T) {
	for _, c := range repairedResponses {
		got, want := parseResponse(t, c[0]+"body\r\n\r\n", nil, false), parseResponse(t, c[1], nil, false)
		if want.N = len(c[0]); want.Reason != "" || !sameSnapshot(got, want) {
			t.Errorf("%q\ngot  %+v\nwant %+v", c[0], got, want)
		}
	}
}

func TestARepairHoldsToTheLimitOfTheHead(t *testing.T) {
	in := "HTTP/1.1 200 OK\nA : b\n" + strings.Repeat("C:d\n", 50) + "\n"
	if got := parseResponse(t, in, &Limits{Head: len(in)}, false); got.N != len(in) {
		t.Errorf("at the limit: %+v", got)
	}
	if got := parseResponse(t, in, &Limits{Head: len(in) - 1}, false); got.Reason != "head-too-large" {
		t.Errorf("beyond the limit: %+v", got)
	}
	var r Response
	_, err := r.Parse([]byte(response("A: b\r\n c\r\nD: "+strings.Repeat("e", DefaultHead))), nil, RequestInfo{})
	if got := r.Explain(err); got != err.Flaw() {
		t.Errorf("it blames a header that is not the largest: %s", got)
	}
}
