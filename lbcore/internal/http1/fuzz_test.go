package http1

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// FuzzRequest: an accepted request must be sent on as a head that is accepted again and means the same.
// net/http, as an example of another parser, must see the same message in it.
func FuzzRequest(f *testing.F) {
	for _, c := range refusals {
		f.Add([]byte(c.in), false)
	}
	for _, c := range accepted {
		f.Add([]byte(c.in), true)
	}
	f.Add([]byte("GET http://a/caf\xc3\xa9%\xe9?\xff HTTP/1.1\r\nHost: a\r\nExpect:\r\n\r\n"), false)
	f.Add([]byte(browserRequest), false)
	f.Add([]byte(wrkRequest), true)
	f.Fuzz(func(t *testing.T, in []byte, trusted bool) {
		first := parseRequest(t, string(in), nil)
		var r Request
		n, err := r.Parse(in, nil)
		if n == 0 {
			checkExplanation(t, &r.head, err)
			return
		}
		forward := *plainForward
		forward.Trusted, forward.Expect100, forward.Upgrade = trusted, true, trusted
		sent := AppendRequest(nil, &r, &forward)

		second := parseRequest(t, string(sent), &Limits{Head: MaxHead, Fields: MaxFields})
		if second.Reason != "" || second.N != len(sent) {
			t.Fatalf("%q is refused as %q: %q (%v)", in, sent, second.Reason, err)
		}
		if trusted && second.Upgrade != first.Upgrade {
			t.Fatalf("%q asks for %q, want %q", sent, second.Upgrade, first.Upgrade)
		}
		if !bytes.Equal(r.Target, escapeNonASCII(r.Target)) {
			t.Fatalf("%q goes on unescaped", r.Target)
		}
		wantTarget, wantHost := first.Target, first.Host
		if strings.HasPrefix(wantTarget, "?") {
			wantTarget = "/" + wantTarget
		}
		if wantHost == "" {
			wantHost = string(forward.Host)
		}
		if second.Method != first.Method || second.Target != wantTarget || second.Host != wantHost ||
			second.Body != first.Body || second.Expect100 != first.Expect100 || second.Minor != 1 || !second.KeepAlive {
			t.Fatalf("%q\nfirst  %+v\nsecond %+v", in, first, second)
		}
		compareWithNetHTTP(t, sent, second)
	})
}

func compareWithNetHTTP(t *testing.T, sent []byte, want snapshot) {
	// net/http waits for content before it knows an end, so give it some.
	wire := append(bytes.Clone(sent), "0\r\n\r\n"...)
	got, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(wire)))
	if errors.As(err, new(url.EscapeError)) { // browsers send a % that begins no escape
		return
	}
	if err != nil {
		t.Fatalf("net/http refuses %q: %v", sent, err)
	}
	length := int64(0)
	switch want.Body.Kind {
	case Chunked:
		length = -1
	case Length:
		length = want.Body.Length
	}
	if got.Method != want.Method || got.RequestURI != want.Target || got.Host != want.Host ||
		got.ContentLength != length || got.ProtoMinor != 1 || len(got.TransferEncoding) > 0 != (length < 0) {
		t.Fatalf("net/http reads %q as %+v, not as %+v", sent, got, want)
	}
	if want.Upgrade != "" {
		if u, c := got.Header["Upgrade"], got.Header["Connection"]; len(u) != 1 || u[0] != want.Upgrade || len(c) != 1 || c[0] != "upgrade" {
			t.Fatalf("%q: Upgrade %q, Connection %q, want %q", sent, u, c, want.Upgrade)
		}
		got.Header.Del("Upgrade")
		got.Header.Del("Connection")
	}
	for _, name := range []string{"Connection", "Upgrade", "Keep-Alive", "Te", "Trailer", "Proxy", "Http2-Settings"} {
		if _, there := got.Header[name]; there {
			t.Fatalf("%s goes on: %q", name, sent)
		}
	}
	if from := got.Header["X-Forwarded-For"]; len(from) != 1 || !strings.HasSuffix(from[0], string(plainForward.Client)) {
		t.Fatalf("X-Forwarded-For is %q", from)
	}
}

// FuzzResponse: the same for responses.
func FuzzResponse(f *testing.F) {
	for _, c := range badResponses {
		f.Add([]byte(c.in), false, false)
	}
	for _, c := range repairedResponses {
		f.Add([]byte(c[0]), false, false)
	}
	f.Add([]byte(typicalResponse), false, false)
	f.Add([]byte(typicalResponse), true, false)
	f.Add([]byte("HTTP/1.0 304 Not Modified\r\nContent-Length: 5\r\n\r\n"), false, true)
	f.Add([]byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: a, close\r\nA: b\r\n\r\n"), false, false)
	f.Add([]byte("HTTP/1.1 200 OK\nContent-Length: 5\r\nContent-Length: 5\nTransfer-Encoding: chunked\n\n"), false, false)
	f.Add([]byte("HTTP/1.0 200\nTransfer-Encoding: chunked\nA:b\n\n"), true, true)
	f.Add([]byte("HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"), false, false)
	f.Add([]byte("HTTP/1.1 204 No Content\r\n\r\n"), false, true)
	f.Add([]byte("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"), false, false)
	f.Fuzz(func(t *testing.T, in []byte, headOnly, old bool) {
		first := parseResponse(t, string(in), nil, headOnly)
		var r Response
		n, err := r.Parse(in, nil, requestInfoFor(headOnly))
		if n == 0 {
			checkExplanation(t, &r.head, err)
			return
		}
		checkRepair(t, in[:n], &r)
		p := &ResponseOptions{Minor: 1, KeepAlive: true}
		if old {
			p.Minor = 0
		}
		sent := AppendResponse(nil, &r, p)
		if len(sent) == 0 && old && r.Interim() {
			return
		}
		body := p.Framing(&r)
		second := parseResponse(t, string(sent), &Limits{Head: MaxHead, Fields: MaxFields}, headOnly)
		if second.Reason != "" || second.N != len(sent) || second.Status != first.Status || second.Body != body ||
			second.Upgrade != first.Upgrade || second.StatusReason != first.StatusReason || second.KeepAlive == (body.Kind == UntilClose) {
			t.Fatalf("%q\nfirst  %+v\nsecond %+v", in, first, second)
		}
		var strict Response
		strict.Reset()
		done, c := strict.parse(sent, Limits{Head: MaxHead, Line: MaxHead, Fields: MaxFields}, requestInfoFor(headOnly))
		if !done || c != ok || bytes.Count(sent, []byte("\n")) != bytes.Count(sent, []byte("\r\n")) {
			t.Fatalf("%q goes on as %q, which needs a repair", in, sent)
		}
		compareResponseWithNetHTTP(t, sent, second, headOnly)
	})
}

// checkRepair wants a head to end at its first empty line, and each field that frames it to be a line of the original.
func checkRepair(t *testing.T, head []byte, r *Response) {
	lines := strings.Split(strings.ReplaceAll(strings.TrimLeft(string(head), "\r\n"), "\r\n", "\n"), "\n")
	if slices.Index(lines, "") != len(lines)-2 {
		t.Fatalf("%q is taken for one head", head)
	}
	for i, f := range r.fields {
		name, value := r.Field(i)
		isOriginal := func(line string) bool {
			rest, found := strings.CutPrefix(line, string(name)+":")
			return found && strings.Trim(rest, " \t") == string(value)
		}
		if unrepaired.has(f.id) && !slices.ContainsFunc(lines, isOriginal) {
			t.Fatalf("%q has no line %s: %s", head, name, value)
		}
	}
}

// checkExplanation wants text that is safe in a log. err may be nil.
func checkExplanation(t *testing.T, h *head, err *Error) {
	if err == nil {
		return
	}
	if text := h.Explain(err); len(text) > 200 || strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' }) {
		t.Fatalf("the explanation is %q", text)
	}
}

func compareResponseWithNetHTTP(t *testing.T, sent []byte, want snapshot, headOnly bool) {
	ask := &http.Request{Method: http.MethodGet}
	if headOnly {
		ask.Method = http.MethodHead
	}
	wire := append(bytes.Clone(sent), "0\r\n\r\n"...)
	got, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(wire)), ask)
	if err != nil {
		t.Fatalf("net/http refuses %q: %v", sent, err)
	}
	chunked := want.Body.Kind == Chunked
	if got.StatusCode != want.Status || len(got.TransferEncoding) > 0 != chunked ||
		want.Body.Kind == Length && got.ContentLength != want.Body.Length {
		t.Fatalf("net/http reads %q as %+v, not as %+v", sent, got, want)
	}
	if want.Body.Kind != None {
		return
	}
	if content, err := io.ReadAll(got.Body); len(content) > 0 || err != nil {
		t.Fatalf("net/http reads %q behind %q, %v", content, sent, err)
	}
}

// FuzzChunked: the decoded content must be the same as from httputil's reader. It must come back the same after
// it was split into other chunks.
func FuzzChunked(f *testing.F) {
	f.Add([]byte("5;a\r\nhello\r\n0\r\nA: b\r\n\r\nGET"))
	f.Add([]byte("10\r\n0123456789abcdef\r\nA;x = \"y\"\r\n0123456789\r\n0\r\n\r\n"))
	f.Add([]byte("7fffffffffffffff\r\nx"))
	f.Add([]byte("5\r\nhelloX"))
	f.Fuzz(func(t *testing.T, in []byte) {
		got := decodeBody(t, Body{Kind: Chunked}, 0, string(in))
		if bytes.Contains(in, []byte(" ;")) || bytes.Contains(in, []byte("\t;")) {
			return // "bad white space" before an extension, which must be understood but httputil does not
		}
		theirs, err := io.ReadAll(httputil.NewChunkedReader(bytes.NewReader(in[:got.n])))
		if !strings.HasPrefix(got.data, string(theirs)) && !strings.HasPrefix(string(theirs), got.data) {
			t.Fatalf("%q: content %q, httputil says %q", in, got.data, theirs)
		}
		if !got.done {
			return
		}
		if err != nil || string(theirs) != got.data {
			t.Fatalf("%q: content %q, httputil says %q, %v", in, got.data, theirs, err)
		}
		again := append(AppendChunk(nil, theirs), LastChunk...)
		if back := decodeBody(t, Body{Kind: Chunked}, int64(len(theirs)), string(again)); !back.done || back.data != got.data {
			t.Fatalf("chunked anew as %q: %+v", again, back)
		}
		theirs, err = io.ReadAll(httputil.NewChunkedReader(bytes.NewReader(again)))
		if err != nil || string(theirs) != got.data {
			t.Fatalf("httputil reads %q as %q, %v", again, theirs, err)
		}
	})
}

// FuzzEncoded: content that was cut into chunks in any way is read back, and bytes after it are untouched. We
// also read what httputil writes.
func FuzzEncoded(f *testing.F) {
	f.Add([]byte("hello world"), uint16(3))
	f.Add([]byte(""), uint16(1))
	f.Fuzz(func(t *testing.T, content []byte, size uint16) {
		var ours, theirs bytes.Buffer
		w := httputil.NewChunkedWriter(&theirs)
		for rest := content; len(rest) > 0; {
			n := min(int(size)+1, len(rest))
			ours.Write(AppendChunk(nil, rest[:n]))
			if _, err := w.Write(rest[:n]); err != nil {
				t.Fatal(err)
			}
			rest = rest[n:]
		}
		ours.WriteString(LastChunk)
		if err := errors.Join(w.Close(), second(theirs.WriteString("\r\n"))); err != nil {
			t.Fatal(err)
		}
		if ours.String() != theirs.String() {
			t.Fatalf("we write %q, httputil %q", &ours, &theirs)
		}
		got := decodeBody(t, Body{Kind: Chunked}, 0, ours.String()+"rest")
		if !got.done || got.data != string(content) || got.n != ours.Len() {
			t.Fatalf("%q: %+v", &ours, got)
		}
	})
}

func second(_ int, err error) error { return err }
