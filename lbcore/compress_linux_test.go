package lbcore_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/tandem-lb/tandem/lbcore"
)

func compressing(_ *lbcore.Config, f *lbcore.FrontendConfig, _ *lbcore.PoolConfig) {
	f.Compression = &lbcore.CompressionConfig{Algorithms: []string{"gzip", "br", "zstd"}, Types: []string{"text/*"}, MinSize: 100}
}

// plainReader reads a body in any coding.
func plainReader(t testing.TB, resp *http.Response) io.Reader {
	t.Helper()
	switch c := resp.Header.Get("Content-Encoding"); c {
	case "":
	case "gzip":
		r, err := gzip.NewReader(resp.Body)
		must(t, err)
		return r
	case "br":
		return brotli.NewReader(resp.Body)
	case "zstd":
		r, err := zstd.NewReader(resp.Body)
		must(t, err)
		t.Cleanup(r.Close)
		return r
	default:
		t.Fatalf("coding %q", c)
	}
	return resp.Body
}

// fetch sends a request with further header lines, "Name: value".
func fetch(t testing.TB, c *http.Client, method, url string, lines ...string) *http.Response {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, nil)
	must(t, err)
	for _, l := range lines {
		name, value, _ := strings.Cut(l, ": ")
		req.Header.Set(name, value)
	}
	resp, err := c.Do(req)
	must(t, err)
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// h1Client does not ask for a coding by itself.
func h1Client(t testing.TB) *http.Client {
	tr := &http.Transport{DisableCompression: true}
	t.Cleanup(tr.CloseIdleConnections)
	return &http.Client{Transport: tr, Timeout: time.Minute}
}

// eachClient runs a test with clients of HTTP/1.1 and HTTP/2, and with backends of both protocols.
func eachClient(t *testing.T, f func(t *testing.T, c *http.Client, options ...testbedOption)) {
	t.Run("http1", func(t *testing.T) { f(t, h1Client(t), compressing) })
	t.Run("h2", func(t *testing.T) { f(t, h2Client(t), compressing, withHTTP2) })
	t.Run("h2 to h2", func(t *testing.T) { f(t, h2Client(t), compressing, withHTTP2, toHTTP2) })
}

func TestAnswersAreCompressed(t *testing.T) {
	text := []byte(strings.Repeat("All happy families are alike; each unhappy one has its own load balancer.\n", 5000)) // 370 kB
	changed := time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)
	eachClient(t, func(t *testing.T, c *http.Client, options ...testbedOption) {
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "text/plain")
			w.Header().Set("ETag", `"a"`)
			switch r.URL.Path {
			case "/known":
				http.ServeContent(w, r, "", changed, bytes.NewReader(text))
			case "/unknown":
				w.Header().Set("Trailer", "Sum")
				for part := text; len(part) > 0; part = part[min(len(part), 100000):] {
					_, _ = w.Write(part[:min(len(part), 100000)])
				}
				w.Header().Set("Sum", "1")
			case "/small":
				fmt.Fprint(w, "small")
			case "/none":
				w.WriteHeader(204)
			}
		})}, options...)

		read := func(resp *http.Response) string {
			t.Helper()
			b, err := io.ReadAll(plainReader(t, resp))
			must(t, err)
			_, err = io.Copy(io.Discard, resp.Body)
			must(t, err)
			return string(b)
		}
		for _, coding := range []string{"gzip", "br", "zstd"} {
			for _, path := range []string{"/known", "/unknown"} {
				resp := fetch(t, c, "GET", l.url(path), "Accept-Encoding: "+coding)
				h := resp.Header
				if got := read(resp); got != string(text) {
					t.Errorf("%s in %s: %d bytes of %d, or others", path, coding, len(got), len(text))
				}
				if h.Get("Content-Encoding") != coding || h.Get("Vary") != "Accept-Encoding" || h.Get("ETag") != `W/"a"` || h.Get("Accept-Ranges") != "" || resp.ContentLength != -1 {
					t.Errorf("%s in %s: %v", path, coding, h)
				}
				if resp.ProtoMajor == 2 && path == "/unknown" && resp.Trailer.Get("Sum") != "1" {
					t.Errorf("%s in %s: the trailer is lost: %v", path, coding, resp.Trailer)
				}
			}
		}
		get, head := fetch(t, c, "GET", l.url("/known"), "Accept-Encoding: br"), fetch(t, c, "HEAD", l.url("/known"), "Accept-Encoding: br")
		read(get)
		for _, name := range []string{"Content-Encoding", "Vary", "ETag", "Content-Length", "Accept-Ranges"} {
			if g, h := get.Header.Get(name), head.Header.Get(name); g != h {
				t.Errorf("%s is %q for GET and %q for HEAD", name, g, h)
			}
		}

		// These responses are not compressed.
		for _, a := range []struct {
			path, vary, etag string
			status           int
			lines            []string
			want             string
		}{
			{"/known", "Accept-Encoding", `"a"`, 200, nil, string(text)},
			{"/known", "Accept-Encoding", `"a"`, 200, []string{"Accept-Encoding: gzip;q=0"}, string(text)},
			{"/known", "", `"a"`, 206, []string{"Accept-Encoding: gzip", "Range: bytes=4-8"}, "happy"},
			{"/small", "", `"a"`, 200, []string{"Accept-Encoding: gzip"}, "small"},
			{"/none", "", `"a"`, 204, []string{"Accept-Encoding: gzip"}, ""},
			{"/known", "Accept-Encoding", `W/"a"`, 304, []string{"Accept-Encoding: gzip", `If-None-Match: W/"a"`}, ""},
		} {
			resp := fetch(t, c, "GET", l.url(a.path), a.lines...)
			if got := read(resp); resp.StatusCode != a.status || got != a.want || resp.Header.Get("Content-Encoding") != "" {
				t.Errorf("%s %q: %s, %d bytes of %d, %v", a.path, a.lines, resp.Status, len(got), len(a.want), resp.Header)
			}
			if h := resp.Header; h.Get("Vary") != a.vary || h.Get("ETag") != a.etag {
				t.Errorf("%s %q: %v, want Vary %q and ETag %s", a.path, a.lines, h, a.vary, a.etag)
			}
		}
		if n := l.counters().Compression; n.Answers != 7 || n.BytesIn != 7*uint64(len(text)) || n.BytesOut == 0 || n.BytesOut > n.BytesIn/20 || n.Full != 0 {
			t.Errorf("counters %+v", n)
		}
	})
}

// If the end of a page takes long, its beginning must arrive at once.
func TestCompressedAnswersAreStreamed(t *testing.T) {
	eachClient(t, func(t *testing.T, c *http.Client, options ...testbedOption) {
		seen := make(chan string)
		l := newTestbed(t, []lbcore.BackendConfig{h2Backend(t, "b", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			for i := range 5 {
				fmt.Fprintf(w, "piece %d", i)
				_ = http.NewResponseController(w).Flush()
				if got := <-seen; got != fmt.Sprintf("piece %d", i) {
					return
				}
			}
		})}, options...)
		for _, coding := range []string{"gzip", "br", "zstd"} {
			resp := fetch(t, c, "GET", l.url("/"), "Accept-Encoding: "+coding)
			if resp.Header.Get("Content-Encoding") != coding {
				t.Fatalf("want %s: %v", coding, resp.Header)
			}
			r, buf := plainReader(t, resp), make([]byte, len("piece 0"))
			for range 5 {
				_, err := io.ReadFull(r, buf)
				must(t, err)
				seen <- string(buf)
			}
			if rest, err := io.ReadAll(r); err != nil || len(rest) != 0 {
				t.Errorf("%s ends with %q, %v", coding, rest, err)
			}
		}
	})
}

// Some answers end with the backend's connection or are cut off there, and some clients leave. No encoder may
// stay in use.
func TestCompressedAnswersThatEndOddly(t *testing.T) {
	t.Parallel()
	body := strings.Repeat("text ", 50000)
	l := newTestbed(t, []lbcore.BackendConfig{rawBackend(t, "b", func(_ int, c *rawConn) {
		r, err := c.request()
		if err != nil {
			return
		}
		c.send("HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n")
		if r.URL.Path == "/cut" {
			c.send("Content-Length: 1000000\r\n")
		}
		c.send("\r\n" + body)
	})}, compressing)
	for _, coding := range []string{"gzip", "br", "zstd"} {
		resp := fetch(t, h1Client(t), "GET", l.url("/"), "Accept-Encoding: "+coding)
		if got, err := io.ReadAll(plainReader(t, resp)); err != nil || string(got) != body {
			t.Errorf("%s until the end: %d bytes of %d, %v", coding, len(got), len(body), err)
		}
		for range 40 { // more than there are encoders
			resp := fetch(t, h1Client(t), "GET", l.url("/cut"), "Accept-Encoding: "+coding)
			if _, err := io.Copy(io.Discard, resp.Body); err == nil {
				t.Fatalf("%s: the client takes an answer that was cut off for whole", coding)
			}
			ctx, cancel := context.WithCancel(t.Context())
			req, _ := http.NewRequestWithContext(ctx, "GET", l.url("/"), nil)
			req.Header.Set("Accept-Encoding", coding)
			if resp, err := h1Client(t).Do(req); err == nil {
				resp.Body.Close()
			}
			cancel()
		}
	}
	if n := l.counters().Compression; n.Full != 0 {
		t.Errorf("encoders were not given back: %+v", n)
	}
}

// Clients that read nothing keep encoders busy. Others still get their responses, uncompressed.
func TestCompressionIsBounded(t *testing.T) {
	l := newTestbed(t, []lbcore.BackendConfig{httpBackend(t, "b", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		fmt.Fprint(w, strings.Repeat("x", 1000))
		_ = http.NewResponseController(w).Flush()
		if r.URL.Path == "/slow" {
			<-r.Context().Done()
		}
	})}, compressing, func(c *lbcore.Config, _ *lbcore.FrontendConfig, _ *lbcore.PoolConfig) { c.Loops = 1 })
	for range 32 {
		fetch(t, h1Client(t), "GET", l.url("/slow"), "Accept-Encoding: gzip")
	}
	resp := fetch(t, h1Client(t), "GET", l.url("/"), "Accept-Encoding: gzip")
	if b, err := io.ReadAll(resp.Body); err != nil || len(b) != 1000 || resp.Header.Get("Content-Encoding") != "" || resp.Header.Get("Vary") == "" {
		t.Errorf("%d bytes, %v, %v", len(b), resp.Header, err)
	}
	if n := l.counters().Compression; n.Answers != 32 || n.Full != 1 {
		t.Errorf("counters %+v", n)
	}
}
