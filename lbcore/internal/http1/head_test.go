package http1

import (
	"strings"
	"testing"
)

func TestFieldsAreSetInPlaceOfTheBackends(t *testing.T) {
	set, err := NewFields([][2]string{{"Strict-Transport-Security", "max-age=31536000"}, {"X-A", ""}})
	if err != nil {
		t.Fatal(err)
	}
	var r Response
	head := "HTTP/1.1 200 OK\r\nx-a: theirs\r\nstrict-transport-security: max-age=0\r\nX-B: kept\r\nX-A: again\r\nContent-Length: 2\r\n\r\n"
	if _, perr := r.Parse([]byte(head), nil, RequestInfo{}); perr != nil {
		t.Fatal(perr)
	}
	want := "HTTP/1.1 200 OK\r\nX-B: kept\r\nStrict-Transport-Security: max-age=31536000\r\nX-A: \r\nContent-Length: 2\r\n\r\n"
	if got := string(AppendResponse(nil, &r, &ResponseOptions{Minor: 1, KeepAlive: true, Set: set})); got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if got := string(AppendError(nil, &LocalReply{Status: 503, CloseConn: true, Set: set})); !strings.Contains(got, "\r\nX-A: \r\n") {
		t.Errorf("an answer of our own: %q", got)
	}
	interim := "HTTP/1.1 103 Early Hints\r\nX-A: theirs\r\n\r\n"
	if _, perr := r.Parse([]byte(interim), nil, RequestInfo{}); perr != nil {
		t.Fatal(perr)
	}
	if got := string(AppendResponse(nil, &r, &ResponseOptions{Minor: 1, Set: set})); got != interim {
		t.Errorf("an interim answer became %q", got)
	}
}

func TestFieldsThatMustNotBeSetAreRefused(t *testing.T) {
	for _, nv := range [][2]string{
		{"", "x"},
		{"A B", "x"},
		{"A:", "x"},
		{"A", "x\r\nB: y"},
		{"A", "x\x00"},
		{"A", " x"},
		{"Content-Length", "1"},
		{"transfer-encoding", "chunked"},
		{"Connection", "close"},
		{"Date", "now"},
	} {
		if _, err := NewFields([][2]string{nv}); err == nil {
			t.Errorf("%q is accepted", nv)
		}
	}
}

func TestARedirectKeepsHostTargetAndMethod(t *testing.T) {
	for _, c := range []struct {
		request  string
		port     int
		location string
	}{
		{"GET /a?b=c HTTP/1.1\r\nHost: x.example\r\n\r\n", 443, "https://x.example/a?b=c"},
		{"HEAD / HTTP/1.1\r\nHost: x.example:80\r\n\r\n", 8443, "https://x.example:8443/"},
		{"POST /a HTTP/1.1\r\nHost: [2001:db8::1]:80\r\n\r\n", 443, "https://[2001:db8::1]/a"},
		{"GET /a HTTP/1.1\r\nHost: [2001:db8::1]\r\n\r\n", 443, "https://[2001:db8::1]/a"},
		{"GET http://y.example?q HTTP/1.1\r\nHost: x.example\r\n\r\n", 443, "https://y.example/?q"},
		{"OPTIONS * HTTP/1.1\r\nHost: x.example\r\n\r\n", 443, "https://x.example/"},
		{"GET / HTTP/1.0\r\n\r\n", 443, ""},
	} {
		var r Request
		if n, err := r.Parse([]byte(c.request), nil); n == 0 || err != nil {
			t.Fatalf("%q: %v", c.request, err)
		}
		if got, ok := AppendHTTPS(nil, &r, c.port); ok != (c.location != "") || string(got) != c.location {
			t.Errorf("%q: %q, %v, want %s", c.request, got, ok, c.location)
		}
	}
}

// RFC 4559, 6: some schemes sign in a connection, and others a request.
func TestSignInsOfConnections(t *testing.T) {
	for value, want := range map[string]bool{
		"NTLM": true, "ntlm TlRMTVNTUAAB": true, "Negotiate YII=": true, "Basic realm=\"a\", Negotiate": true,
		"Basic YTpi": false, "Bearer negotiate": false, "NTLMv2 x": false, "": false,
	} {
		var q Request
		if _, err := q.Parse([]byte("GET / HTTP/1.1\r\nHost: a\r\nAuthorization: "+value+"\r\n\r\n"), nil); err != nil {
			t.Fatal(err)
		}
		if q.ConnAuth() != want {
			t.Errorf("Authorization: %s: %v", value, !want)
		}
		for status, asks := range map[string]bool{"401": want, "407": want, "200": false} {
			var r Response
			head := "HTTP/1.1 " + status + " X\r\nWWW-Authenticate: Basic\r\nWWW-Authenticate: " + value + "\r\nContent-Length: 0\r\n\r\n"
			if _, err := r.Parse([]byte(head), nil, RequestInfo{}); err != nil {
				t.Fatal(err)
			}
			if r.ConnAuth() != asks {
				t.Errorf("%s, WWW-Authenticate: %s: %v", status, value, !asks)
			}
		}
	}
}

// RFC 9110, 7.6.2.
func TestMaxForwardsCountsDown(t *testing.T) {
	for in, want := range map[string]string{
		"OPTIONS 5": "4", "TRACE 1": "0", "GET 5": "5", "OPTIONS x": "x", "OPTIONS 99999999999999999999": "99999999999999999999",
	} {
		method, n, _ := strings.Cut(in, " ")
		var r Request
		if _, err := r.Parse([]byte(method+" / HTTP/1.1\r\nHost: a\r\nMax-Forwards: "+n+"\r\n\r\n"), nil); err != nil {
			t.Fatal(err)
		}
		if got := string(AppendRequest(nil, &r, &Forward{KeepAlive: true})); !strings.Contains(got, "\r\nMax-Forwards: "+want+"\r\n") || strings.Count(got, "Max-Forwards") != 1 {
			t.Errorf("%s: %q", in, got)
		}
	}
}
