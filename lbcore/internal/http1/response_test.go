package http1

import (
	"fmt"
	"strings"
	"testing"
)

func response(lines string) string { return "HTTP/1.1 200 OK\r\n" + lines + "\r\n" }

var badResponses = []struct{ section, in, reason string }{
	{"2.2", "HTTP/1.1 200 OK\rX\r\n\r\n", "bare-cr"},
	{"2.2", "HTTP/1.1 200\rX", "bare-cr"},
	{"2.2", response("A: b\rc\r\n"), "bare-cr"},
	{"2.2", response(" A: b\r\n"), "obs-fold"},
	{"2.3", "HTTP/1.x 200 OK\r\n\r\n", "status-line"},
	{"2.3", "http/1.1 200 OK\r\n\r\n", "status-line"},
	{"2.3", "ICY 200 OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 20 OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 2000 OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 +20 OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 2x0 OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 200OK\r\n\r\n", "status-line"},
	{"4", "HTTP/1.1 200 O\x00K\r\n\r\n", "control-byte"},
	{"9110 15", "HTTP/1.1 099 OK\r\n\r\n", "status-code"},
	{"9110 15", "HTTP/1.1 000 OK\r\n\r\n", "status-code"},
	{"9110 15.2.2", "HTTP/1.1 101 Switching Protocols\r\nUpgrade: h2c\r\n\r\n", "switching-protocols"},
	{"9110 15.2.2 not in Connection", "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n", "switching-protocols"},
	{"9110 15.2.2 no protocol", "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n\r\n", "switching-protocols"},
	{"9110 15.2.2 not asked for", "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket, bar\r\n\r\n", "switching-protocols"},
	{"9110 15.2.2 other version", "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: foo/1\r\n\r\n", "switching-protocols"},
	{"9110 15.2.2 two lines", "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nUpgrade: websocket\r\n\r\n", "switching-protocols"},
	{"9110 7.8 HTTP/1.0", "HTTP/1.0 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", "switching-protocols"},
	{"4", "<html>\r\n", "status-line"},
	{"5.1", response("Transfer-Encoding\t: chunked\r\n"), "space-before-colon"},
	{"5.1", response("A B : c\r\n"), "space-before-colon"},
	{"5.2", response("Content-Length:\r\n 5\r\n"), "obs-fold"},
	{"5.2", response("Transfer-Encoding: gzip,\r\n chunked\r\n"), "obs-fold"},
	{"5.2", response("Connection: a,\r\n close\r\n"), "obs-fold"},
	{"5.2", response("A: b\r\n c\rd\r\n"), "bare-cr"},
	{"5.2", response("A: b\r\n c\x00\r\n"), "control-byte"},
	{"5.2", response("A : b\r\n\r\r\nC: d\r\n"), "bare-cr"},
	{"5.2", response("A: b\r\n" + strings.Repeat(" c\r\n", DefaultHead/4)), "head-too-large"},
	{"9110 5.5", response("Content-Length: 5\x0b\r\n"), "control-byte"},
	{"9110 5.5", response("Content-Length\x0b: 5\r\n"), "control-byte"},
	{"9110 5.5", response("Transfer-Encoding: \x0cchunked\r\n"), "control-byte"},
	{"2.2", strings.Repeat("\r\n", DefaultHead), "head-too-large"},
	{"5.1", response("Content-Length : 5\r\n"), "space-before-colon"},
	{"5.1", response("A\r\n"), "bare-cr"},
	{"5", response(": b\r\n"), "field-name-empty"},
	{"9110 5.1", response("A@B: c\r\n"), "field-name"},
	{"9110 5.5", response("A: b\x00\r\n"), "control-byte"},
	{"6.1", response("Transfer-Encoding: gzip, chunked\r\n"), "te-unsupported"},
	{"6.1", response("Transfer-Encoding: identity\r\n"), "te-unsupported"},
	{"6.3", response("Transfer-Encoding: chunked, gzip\r\n"), "te"},
	{"6.1", response("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n"), "te-twice"},
	{"6.3", response("Content-Length: 5\r\nContent-Length: 6\r\n"), "cl-twice"},
	{"6.3", response("Content-Length: 5\r\nContent-Length: 5\r\nContent-Length: 6\r\n"), "cl-twice"},
	{"6.3", response("Content-Length: 5, 5\r\n"), "cl"},
	{"6.3", response("Content-Length: -5\r\n"), "cl"},
	{"6.3", response("Content-Length: 9223372036854775808\r\n"), "cl"},
	{"9110 5.4", response(strings.Repeat("A: b\r\n", DefaultFields+1)), "too-many-fields"},
	{"9110 5.4", response("A: " + strings.Repeat("b", DefaultHead) + "\r\n"), "head-too-large"},
	{"4", "HTTP/1.1 200 " + strings.Repeat("x", DefaultLine), "line-too-long"},
}

func TestResponsesThatMustBeRefusedAreBadGateways(t *testing.T) {
	for i, c := range badResponses {
		t.Run(fmt.Sprintf("%02d %s %s", i, c.section, c.reason), func(t *testing.T) {
			got := parseResponse(t, c.in, nil, false)
			if got.Reason != c.reason || got.ErrorStatus != 502 {
				t.Errorf("%.200q: got %d %q, want 502 %q", c.in, got.ErrorStatus, got.Reason, c.reason)
			}
		})
	}
}

func TestResponsesThatMustBeUnderstood(t *testing.T) {
	untilClose := Body{Kind: UntilClose}
	for i, c := range []struct {
		section string
		in      string
		head    bool // answers a HEAD
		status  int
		body    Body
		length  int64
		keep    bool
	}{
		{"4", "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n", false, 200, Body{Length, 5}, 5, true},
		{"4 empty reason", "HTTP/1.1 200 \r\nContent-Length: 0\r\n\r\n", false, 200, Body{Length, 0}, 0, true},
		{"4 no reason", "HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n", false, 200, Body{Length, 0}, 0, true},
		{"4 obs-text", "HTTP/1.1 200 d\xe9j\xe0\tvu\r\nContent-Length: 0\r\n\r\n", false, 200, Body{Length, 0}, 0, true},
		{"9110 15 beyond 599", "HTTP/1.1 999 Denied\r\nContent-Length: 0\r\n\r\n", false, 999, Body{Length, 0}, 0, true},
		{"6.3 chunked", response("transfer-encoding: Chunked\r\n"), false, 200, Body{Kind: Chunked}, -1, true},
		{"6.3 until close", response(""), false, 200, untilClose, -1, false},
		{"6.3 until close, whatever Connection says", response("Connection: keep-alive\r\n"), false, 200, untilClose, -1, false},
		{"6.3 HEAD", response("Content-Length: 5\r\n"), true, 200, Body{}, 5, true},
		{"6.3 HEAD without length", response(""), true, 200, Body{}, -1, true},
		{"6.3 HEAD chunked", response("Transfer-Encoding: chunked\r\n"), true, 200, Body{}, -1, true},
		{"6.3 304", "HTTP/1.1 304 Not Modified\r\nContent-Length: 5\r\n\r\n", false, 304, Body{}, 5, true},
		{"6.3 204", "HTTP/1.1 204 No Content\r\n\r\n", false, 204, Body{}, -1, true},
		{"9110 8.6 204 with length 0", "HTTP/1.1 204 No Content\r\nContent-Length: 0\r\n\r\n", false, 204, Body{}, 0, true},
		{"9110 8.6 204 with content", "HTTP/1.1 204 No Content\r\nContent-Length: 5\r\n\r\n", false, 204, Body{}, 5, false},
		{"6.1 204 chunked", "HTTP/1.1 204 No Content\r\nTransfer-Encoding: chunked\r\n\r\n", false, 204, Body{}, -1, false},
		{"2.2 LF alone", "HTTP/1.1 200 OK\nContent-Length: 5\nA: b\n\n", false, 200, Body{Length, 5}, 5, true},
		{"2.2 LF alone, no reason", "HTTP/1.1 200\nContent-Length: 5\r\n\n", false, 200, Body{Length, 5}, 5, true},
		{"6.3 the same length twice", response("Content-Length: 5\r\nContent-Length:  5 \r\n"), false, 200, Body{Length, 5}, 5, true},
		{"6.3 chunks and a length", response("Content-Length: 5\r\nTransfer-Encoding: chunked\r\n"), false, 200, Body{Kind: Chunked}, -1, false},
		{"6.1 chunks in HTTP/1.0", "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: keep-alive\r\n\r\n", false, 200, Body{Kind: Chunked}, -1, false},
		{"9110 7.6.1 no token", response("Connection: Keep-Alive; timeout=5\r\nContent-Length: 5\r\n"), false, 200, Body{Length, 5}, 5, true},
		{"9110 15.2 100", Continue, false, 100, Body{}, -1, true},
		{"8297 103", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n", false, 103, Body{}, -1, true},
		{"9.3 close", response("Content-Length: 5\r\nConnection: close\r\n"), false, 200, Body{Length, 5}, 5, false},
		{"9.3 HTTP/1.0", "HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\n", false, 200, Body{Length, 5}, 5, false},
		{"9.3 HTTP/1.0 keep-alive", "HTTP/1.0 200 OK\r\nContent-Length: 5\r\nConnection: Keep-Alive\r\n\r\n", false, 200, Body{Length, 5}, 5, true},
		{"9110 5 odd fields are the backend's affair", response("Host: a\r\nHost: b\r\nDate: x\r\nDate: y\r\nContent_Length: 7\r\nContent-Length: 0\r\n"), false, 200, Body{Length, 0}, 0, true},
	} {
		t.Run(fmt.Sprintf("%02d %s", i, c.section), func(t *testing.T) {
			got := parseResponse(t, c.in, nil, c.head)
			if got.Reason != "" || got.N != len(c.in) || got.Status != c.status || got.Body != c.body ||
				got.ContentLength != c.length || got.KeepAlive != c.keep || got.Interim != (c.status < 200) {
				t.Errorf("%q: got %+v", c.in, got)
			}
		})
	}
}

func TestA101SwitchesToWhatWasAskedFor(t *testing.T) {
	const in = "HTTP/1.1 101 Switching Protocols\r\nContent-Length: 0\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	got := parseResponse(t, in, nil, false)
	if got.Reason != "" || got.N != len(in) || got.Upgrade != "websocket" || got.Interim || got.Body != (Body{}) {
		t.Errorf("got %+v", got)
	}
	var r Response
	if _, err := r.Parse([]byte(in), nil, RequestInfo{}); err == nil || err.Status != 502 {
		t.Errorf("not asked for: %v, want a 502", err)
	}
}

func TestBodiesAreFramedForTheClientsVersion(t *testing.T) {
	for _, c := range []struct {
		from  Body
		minor int
		to    Body
	}{
		{Body{Length, 5}, 1, Body{Length, 5}},
		{Body{Length, 5}, 0, Body{Length, 5}},
		{Body{}, 1, Body{}},
		{Body{}, 0, Body{}},
		{Body{Kind: Chunked}, 1, Body{Kind: Chunked}},
		{Body{Kind: Chunked}, 0, Body{Kind: UntilClose}},
		{Body{Kind: UntilClose}, 1, Body{Kind: Chunked}},
		{Body{Kind: UntilClose}, 0, Body{Kind: UntilClose}},
	} {
		p := ResponseOptions{Minor: c.minor, KeepAlive: true}
		if got := p.Framing(&Response{Body: c.from}); got != c.to {
			t.Errorf("%+v for HTTP/1.%d: got %+v, want %+v", c.from, c.minor, got, c.to)
		}
	}
}

func TestErrorsAreWholeResponses(t *testing.T) {
	for _, status := range []int{400, 403, 404, 408, 411, 413, 414, 417, 421, 429, 431, 500, 501, 502, 503, 504, 505} {
		for _, closeConn := range []bool{false, true} {
			for _, head := range []bool{false, true} {
				out := AppendError(nil, &LocalReply{Status: status, CloseConn: closeConn, HeadOnly: head})
				var r Response
				n, err := r.Parse(out, nil, RequestInfo{Head: head})
				if err != nil || r.Status != status || r.KeepAlive == closeConn || len(r.Reason) == 0 {
					t.Fatalf("%q: %v", out, err)
				}
				body := fmt.Sprintf("%d %s\n", status, r.Reason)
				if head {
					body = ""
				} else if r.ContentLength != int64(len(body)) {
					t.Errorf("%q: wrong length", out)
				}
				if string(out[n:]) != body {
					t.Errorf("%q: body %q, want %q", out, out[n:], body)
				}
			}
		}
	}
}

func TestOtherStatusesBecome500(t *testing.T) {
	for _, status := range []int{-1, 0, 100, 199, 600, 1 << 30} {
		if out := string(AppendError(nil, &LocalReply{Status: status, CloseConn: true})); !strings.HasPrefix(out, "HTTP/1.1 500 Internal Server Error\r\n") {
			t.Errorf("%d: got %q", status, out)
		}
	}
}

// Every refusal has a reason of its own, and AppendError knows every status that the parser uses.
func TestEveryRefusalHasANameAndAnAnswer(t *testing.T) {
	seen := map[string]bool{}
	for c := ok + 1; c < codes; c++ {
		e, g := refused[c], badGateway[c]
		if e.Reason == "" || seen[e.Reason] {
			t.Errorf("code %d: no name of its own: %q", c, e.Reason)
		}
		seen[e.Reason] = true
		if e.Status < 400 || reasons[e.Status] == "" {
			t.Errorf("%s: no answer for %d", e.Reason, e.Status)
		}
		if g.Status != 502 || g.Reason != e.Reason {
			t.Errorf("%s: %+v from a backend", e.Reason, g)
		}
		if e.code != c || g.code != c || flaws[c] == "" {
			t.Errorf("%s has no words of its own", e.Reason)
		}
	}
}
