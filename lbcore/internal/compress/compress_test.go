package compress

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/andybalholm/brotli"
	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
)

// lines are a head, "Name: value" each; one that was left out is empty.
type lines []string

func (l lines) NumFields() int { return len(l) }
func (l lines) Remove(i int)   { l[i] = "" }
func (l lines) Field(i int) (name, value []byte) {
	n, v, _ := strings.Cut(l[i], ": ")
	return []byte(n), []byte(v)
}

func rule(t testing.TB, codings string, types ...string) *Rule {
	t.Helper()
	r, err := New(strings.Fields(codings), types, 100)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestWish(t *testing.T) {
	r := rule(t, "br zstd gzip", "text/*")
	for _, c := range []struct {
		head lines
		want Coding
	}{
		{nil, None},
		{lines{"Accept-Encoding: gzip, deflate, br, zstd"}, Brotli},
		{lines{"accept-encoding: GZIP"}, Gzip},
		{lines{"Accept-Encoding: x-gzip"}, Gzip},
		{lines{"Accept-Encoding: br;q=0.5, gzip ; q=0.9"}, Gzip},
		{lines{"Accept-Encoding: br;q=0, zstd;Q=0.000, gzip;q=1.000"}, Gzip},
		{lines{"Accept-Encoding: br;q=0.3", "Accept-Encoding: zstd;q=0.301"}, Zstd},
		{lines{"Accept-Encoding: *"}, Brotli},
		{lines{"Accept-Encoding: *, br;q=0"}, Zstd},
		{lines{"Accept-Encoding: *;q=0"}, None},
		{lines{"Accept-Encoding: identity"}, None},
		{lines{"Accept-Encoding: "}, None},
		{lines{"Accept-Encoding: gzip;q=high, br;q=0.5x, zstd;level=1"}, None},
		{lines{"Accept-Encoding: gzip", "Cache-Control: max-age=0, no-transform"}, None},
	} {
		if got := r.AcceptedEncoding(c.head); got != c.want {
			t.Errorf("%q: %v, want %v", c.head, got, c.want)
		}
	}
}

func TestFits(t *testing.T) {
	r := rule(t, "gzip", "text/*", "application/json", "*+json")
	for _, c := range []struct {
		head   lines
		status int
		length int64
		want   bool
	}{
		{lines{"Content-Type: text/html; charset=utf-8"}, 200, 100, true},
		{lines{"Content-Type: TEXT/HTML"}, 200, -1, true},
		{lines{"Content-Type: application/json ;x=y"}, 404, 1000, true},
		{lines{"Content-Type: application/problem+json"}, 500, 1000, true},
		{lines{"Content-Type: text/html", "Content-Encoding: identity"}, 200, 1000, true},
		{lines{"Content-Type: text/html", "Cache-Control: max-age=1"}, 200, 1000, true},

		{lines{"Content-Type: text/html"}, 200, 99, false},
		{lines{"Content-Type: text/html"}, 200, 0, false},
		{lines{"Content-Type: text/html"}, 101, -1, false},
		{lines{"Content-Type: text/html"}, 204, -1, false},
		{lines{"Content-Type: text/html"}, 206, 1000, false},
		{lines{"Content-Type: text/html"}, 304, 1000, false},
		{nil, 200, 1000, false},
		{lines{"Content-Type: image/png"}, 200, 1000, false},
		{lines{"Content-Type: application/jsonp"}, 200, 1000, false},
		{lines{"Content-Type: text/event-stream"}, 200, -1, false},
		{lines{"Content-Type: text/html", "Content-Encoding: br"}, 200, 1000, false},
		{lines{"Content-Type: text/html", "Cache-Control: public, No-Transform"}, 200, 1000, false},
		{lines{"Content-Type: text/html", "Content-Range: bytes */1000"}, 416, 1000, false},
		{lines{"Repr-Digest: sha-256=:AAAA:", "Content-Type: text/html"}, 200, 1000, false},
	} {
		if got := r.Applies(c.head, c.status, c.length); got != c.want {
			t.Errorf("%d, %d bytes, %q: %v, want %v", c.status, c.length, c.head, got, c.want)
		}
	}
	all := rule(t, "gzip", "*")
	if !all.Applies(lines{"Content-Type: application/x-own"}, 200, -1) || all.Applies(lines{"Content-Type: application/grpc+proto"}, 200, -1) {
		t.Error(`the type "*" does not mean all but streams`)
	}
}

func TestMark(t *testing.T) {
	for _, c := range []struct {
		head, left lines
		coding     Coding
		want       string
	}{
		{
			lines{`ETag: "a"`, "Accept-Ranges: bytes", "Content-Encoding: identity", "Server: x"},
			lines{"", "", "", "Server: x"},
			Brotli,
			"ETag: W/\"a\"\r\nVary: Accept-Encoding\r\nContent-Encoding: br\r\n",
		},
		{lines{`ETag: W/"a"`, "Vary: Cookie"}, lines{`ETag: W/"a"`, "Vary: Cookie"}, Gzip, "Vary: Accept-Encoding\r\nContent-Encoding: gzip\r\n"},
		{lines{"Vary: Cookie, accept-encoding"}, lines{"Vary: Cookie, accept-encoding"}, Gzip, "Content-Encoding: gzip\r\n"},
		{lines{`ETag: "a"`, "Accept-Ranges: bytes"}, lines{`ETag: "a"`, "Accept-Ranges: bytes"}, None, "Vary: Accept-Encoding\r\n"},
		{lines{"Vary: *"}, lines{"Vary: *"}, None, ""},
	} {
		head := append(lines(nil), c.head...)
		if got := string(EditHead(nil, head, c.coding)); got != c.want || strings.Join(head, "\n") != strings.Join(c.left, "\n") {
			t.Errorf("%q in %v: %q and %q, want %q and %q", c.head, c.coding, got, head, c.want, c.left)
		}
	}
	if got := string(EditNotModified(nil, lines{`ETag: "a"`}, Gzip)); got != "ETag: W/\"a\"\r\nVary: Accept-Encoding\r\n" {
		t.Errorf("304: %q", got)
	}
	if got := string(EditNotModified(nil, lines{`ETag: "a"`}, None)); got != "Vary: Accept-Encoding\r\n" {
		t.Errorf("304 to a client that reads no coding: %q", got)
	}
}

func TestNewRefuses(t *testing.T) {
	for _, c := range []struct {
		codings, types []string
		least          int64
	}{
		{nil, []string{"text/html"}, 0},
		{[]string{"gzip"}, nil, 0},
		{[]string{"gzip", "gzip"}, []string{"text/html"}, 0},
		{[]string{"deflate"}, []string{"text/html"}, 0},
		{[]string{""}, []string{"text/html"}, 0},
		{[]string{"gzip"}, []string{"text/html; charset=utf-8"}, 0},
		{[]string{"gzip"}, []string{"te*t"}, 0},
		{[]string{"gzip"}, []string{""}, 0},
		{[]string{"gzip"}, []string{"text/html"}, -1},
	} {
		if _, err := New(c.codings, c.types, c.least); err == nil {
			t.Errorf("%q, %q, %d: accepted", c.codings, c.types, c.least)
		}
	}
}

// decode reads b, which may be cut off.
func decode(c Coding, b []byte) (out []byte, err error) {
	in := io.Reader(bytes.NewReader(b))
	switch c {
	case Gzip:
		if in, err = gzip.NewReader(in); err != nil {
			return nil, err
		}
	case Brotli:
		in = brotli.NewReader(in)
	case Zstd:
		d, err := zstd.NewReader(in, zstd.WithDecoderMaxWindow(8<<20)) // what browsers take (RFC 9659)
		if err != nil {
			return nil, err
		}
		defer d.Close()
		in = d
	}
	return io.ReadAll(in)
}

// Bodies are written in random pieces. After each piece that was flushed, and at the end, everything that was
// written can be read.
func TestPiecesCanBeReadAsTheyCome(t *testing.T) {
	seed := rand.Uint64()
	r := rand.New(rand.NewPCG(seed, 0))
	var all Encoders
	for round := range 60 {
		c := Coding(1 + round%int(codings-1))
		e := all.Take(c)
		if round%7 == 6 { // given up in the middle
			e.Next([]byte("unfinished"), false)
			e.Release()
			e = all.Take(c)
		}
		var plain, sent []byte
		for range r.IntN(8) {
			piece := bytes.Repeat([]byte{byte('a' + r.IntN(26)), byte(r.IntN(256))}, r.IntN(20000))
			plain = append(plain, piece...)
			now := r.IntN(2) == 0
			sent = append(sent, e.Next(piece, now)...)
			if now {
				if got, _ := decode(c, sent); !bytes.Equal(got, plain) {
					t.Fatalf("seed %d, round %d, %v: %d bytes can be read of %d", seed, round, c, len(got), len(plain))
				}
			}
		}
		sent = append(sent, e.Last([]byte("end"))...)
		if got, err := decode(c, sent); err != nil || string(got) != string(plain)+"end" {
			t.Fatalf("seed %d, round %d, %v: %d bytes of %d, %v", seed, round, c, len(got), len(plain)+3, err)
		}
		e.Release()
	}
}

func TestEncodersAreBounded(t *testing.T) {
	var all Encoders
	var taken []*Encoder
	for range MaxEncoders {
		taken = append(taken, all.Take(Gzip))
	}
	if all.Take(Gzip) != nil {
		t.Error("there is one more than MaxEncoders")
	}
	for _, e := range taken {
		e.Release()
	}
	if all.Take(Zstd) == nil {
		t.Error("none can be taken after all were given back")
	}
	if n := len(all.free[Gzip]); n != keptEncoders {
		t.Errorf("%d are kept, want %d", n, keptEncoders)
	}
}

// BenchmarkEncoders compresses 256 KB of JSON in the pieces that a loop reads, and tells how much is left of it.
func BenchmarkEncoders(b *testing.B) {
	r := rand.New(rand.NewPCG(1, 1))
	words := strings.Fields("garden window yellow quiet river paper morning silver travel engine market number")
	var text bytes.Buffer
	for id := 0; text.Len() < 256<<10; id++ {
		fmt.Fprintf(&text, `{"id":%d,"name":"%s %s","price":%.2f,"stock":%t},`, id, words[r.IntN(len(words))], words[r.IntN(len(words))], 100*r.Float64(), r.IntN(2) == 0)
	}
	for c := None + 1; c < codings; c++ {
		b.Run(c.String(), func(b *testing.B) {
			var all Encoders
			b.SetBytes(int64(text.Len()))
			left := 0
			for b.Loop() {
				e, rest := all.Take(c), text.Bytes()
				for left = 0; len(rest) > 16<<10; rest = rest[16<<10:] {
					left += len(e.Next(rest[:16<<10], false))
				}
				left += len(e.Last(rest))
				e.Release()
			}
			b.ReportMetric(100*float64(left)/float64(text.Len()), "%left")
		})
	}
}
