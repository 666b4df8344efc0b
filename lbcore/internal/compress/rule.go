// Package compress decides which responses are compressed on their way to the client, and does so piece by piece,
// as they come from the backend.
//
// A [Rule] is what a frontend asks for. Its methods judge one request or one response at a time, and change
// nothing except the header fields that they are given. An [Encoder] belongs to one event loop and holds about
// a megabyte. So [Encoders] bounds their number, and further responses pass as they are.
package compress

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
)

// Coding is a content coding (RFC 9110, 8.4.1).
type Coding uint8

// The codings. None leaves a body as it is.
const (
	None Coding = iota
	Gzip
	Brotli
	Zstd
	codings
)

// names are the codings as header fields and configurations call them.
var names = [codings]string{Gzip: "gzip", Brotli: "br", Zstd: "zstd"}

// String returns the coding's name, or "" for None.
func (c Coding) String() string { return names[c] }

// Names returns the names of all codings.
func Names() []string { return names[None+1:] }

// A Rule says which responses are compressed, and how.
type Rule struct {
	codings []Coding // the preferred first
	types   []pattern
	minSize int64
}

// pattern matches media types. text is a prefix if begins is set, a suffix if ends is set, and else the whole type.
type pattern struct {
	text         []byte
	begins, ends bool
}

// New makes a Rule. codings are names, the preferred first. types are media types such as "text/html"; one "*" at the
// end or the start stands for any text. least is the size, in bytes, of the smallest response that is compressed.
func New(codings, types []string, least int64) (*Rule, error) {
	r := &Rule{minSize: least}
	for _, name := range codings {
		i := slices.Index(names[:], name)
		if i <= 0 || slices.Contains(r.codings, Coding(i)) {
			return nil, fmt.Errorf("content coding %q: want one of %q, each at most once", name, Names())
		}
		r.codings = append(r.codings, Coding(i))
	}
	for _, t := range types {
		p := pattern{begins: strings.HasSuffix(t, "*"), ends: strings.HasPrefix(t, "*")}
		p.text = []byte(strings.ToLower(strings.TrimPrefix(strings.TrimSuffix(t, "*"), "*")))
		twoWildcards := p.begins && p.ends && len(t) > 1
		if bytes.ContainsAny(p.text, "*; \t,") || t == "" || twoWildcards {
			return nil, fmt.Errorf("media type %q: want one such as \"text/html\", \"text/*\" or \"*+json\"", t)
		}
		r.types = append(r.types, p)
	}
	if len(r.codings) == 0 || len(r.types) == 0 || least < 0 {
		return nil, fmt.Errorf("%d codings, %d media types and at least %d bytes: want at least one coding, one media type, and a size of 0 or more", len(r.codings), len(r.types), least)
	}
	return r, nil
}

// A Head is the field lines of a message.
type Head interface {
	NumFields() int
	Field(i int) (name, value []byte)
}

// A ResponseHead is a Head whose field lines can be removed.
type ResponseHead interface {
	Head
	Remove(i int)
}

// AcceptedEncoding returns the coding that the client prefers, according to its request: by the client's own weights (RFC
// 9110, 12.5.3), and where these are equal, by the order of the rule.
func (r *Rule) AcceptedEncoding(request Head) Coding {
	var weights [codings]int // the client's weight for each coding, plus 1; 0 if the request does not name the coding
	others := 0
	for i := range request.NumFields() {
		name, value := request.Field(i)
		switch {
		case equalFold(name, "cache-control") && listHas(value, "no-transform"):
			return None
		case !equalFold(name, "accept-encoding"):
			continue
		}
		for item := range bytes.SplitSeq(value, []byte{','}) {
			coding, weight := parseQuality(item)
			if equalFold(coding, "*") {
				others = weight + 1
			}
			for c := None + 1; c < codings; c++ {
				if equalFold(coding, names[c]) || c == Gzip && equalFold(coding, "x-gzip") {
					weights[c] = weight + 1
				}
			}
		}
	}
	best, most := None, 1
	for _, c := range r.codings {
		w := weights[c]
		if w == 0 {
			w = others
		}
		if w > most {
			best, most = c, w
		}
	}
	return best
}

// parseQuality returns the coding in an element of Accept-Encoding, and its weight in thousandths. A malformed weight
// counts as 0, which rules the coding out. That is safe, because every client can read an uncompressed body.
func parseQuality(item []byte) (coding []byte, weight int) {
	coding, parameter, hasParameter := bytes.Cut(item, []byte{';'})
	coding = bytes.Trim(coding, " \t")
	if !hasParameter {
		return coding, 1000
	}
	q := bytes.Trim(parameter, " \t")
	isWeight := len(q) >= 3 && len(q) <= len("q=0.000") && q[0]|0x20 == 'q' && q[1] == '='
	if !isWeight {
		return coding, 0
	}
	startsWithZeroOrOne := q[2] == '0' || q[2] == '1'
	lacksPoint := len(q) > 3 && q[3] != '.'
	if !startsWithZeroOrOne || lacksPoint {
		return coding, 0
	}
	for i, unit := 2, 1000; i < len(q); i++ {
		if i == 3 {
			continue
		}
		if q[i] < '0' || q[i] > '9' {
			return coding, 0
		}
		weight += int(q[i]-'0') * unit
		unit /= 10
	}
	return coding, min(weight, 1000)
}

// neverTypes are prefixes of media types that are never compressed. These are streams whose pieces must arrive one by
// one, or that have a framing of their own.
var neverTypes = []string{"text/event-stream", "multipart/", "application/grpc"}

// bodyDependentFields are fields that describe the exact bytes of the body, so compression would make them wrong.
var bodyDependentFields = []string{"content-md5", "digest", "content-digest", "repr-digest", "content-range"}

// Applies reports whether the response should be compressed for clients that accept compression. length is its
// Content-Length, or -1.
func (r *Rule) Applies(h Head, status int, length int64) bool {
	bodiless := status < 200 || status == 204 || status == 205 || status == 304
	partial := status == 206
	tooSmall := length >= 0 && length < max(r.minSize, 1)
	if bodiless || partial || tooSmall {
		return false
	}
	typed := false
	for i := range h.NumFields() {
		switch name, value := h.Field(i); {
		case equalFold(name, "content-type"):
			typed = r.matchesType(value)
		case equalFold(name, "content-encoding") && !equalFold(value, "identity"), equalFold(name, "cache-control") && listHas(value, "no-transform"):
			return false
		default:
			for _, s := range bodyDependentFields {
				if equalFold(name, s) {
					return false
				}
			}
		}
	}
	return typed
}

func (r *Rule) matchesType(value []byte) bool {
	value, _, _ = bytes.Cut(value, []byte{';'})
	value = bytes.TrimRight(value, " \t")
	for _, never := range neverTypes {
		if len(value) >= len(never) && equalFold(value[:len(never)], never) {
			return false
		}
	}
	for i := range r.types {
		p := &r.types[i]
		n := len(p.text)
		switch {
		case len(value) < n || !p.begins && !p.ends && len(value) != n:
		case p.ends && equalFold(value[len(value)-n:], string(p.text)), !p.ends && equalFold(value[:n], string(p.text)):
			return true
		}
	}
	return false
}

// EditHead adapts the head of a response to which the rule applies, for a body in the coding c. It removes fields from
// h, and appends the new field lines to dst. With None, it only adds Vary, which tells caches that other clients may
// get another body.
func EditHead(dst []byte, h ResponseHead, c Coding) []byte {
	varies := false
	for i := range h.NumFields() {
		name, value := h.Field(i)
		switch {
		case equalFold(name, "vary"):
			varies = varies || listHas(value, "accept-encoding") || listHas(value, "*")
		case c == None:
		case equalFold(name, "content-encoding"), equalFold(name, "accept-ranges"): // the ranges would be those of the uncompressed body
			h.Remove(i)
		case equalFold(name, "etag"):
			dst = weaken(dst, h, i, value)
		}
	}
	if !varies {
		dst = append(dst, "Vary: Accept-Encoding\r\n"...)
	}
	if c != None {
		dst = append(append(append(dst, "Content-Encoding: "...), names[c]...), "\r\n"...)
	}
	return dst
}

// EditNotModified is EditHead for a 304, which refers to a response that the client already has. If the client accepts
// a coding, that earlier response may have been compressed. So the ETag of the 304 is made weak: a weak ETag matches
// both the compressed and the uncompressed form.
func EditNotModified(dst []byte, h ResponseHead, accepted Coding) []byte {
	for i := range h.NumFields() {
		if name, value := h.Field(i); accepted != None && equalFold(name, "etag") {
			dst = weaken(dst, h, i, value)
		}
	}
	return EditHead(dst, h, None)
}

// weaken turns a strong validator into a weak one, since a body may be compressed to different bytes at
// different times.
func weaken(dst []byte, h ResponseHead, i int, value []byte) []byte {
	if bytes.HasPrefix(value, []byte("W/")) {
		return dst
	}
	h.Remove(i)
	return append(append(append(dst, "ETag: W/"...), value...), "\r\n"...)
}

// listHas reports whether the comma-separated list in value contains lower, ignoring case. lower must be in lower case.
func listHas(value []byte, lower string) bool {
	for item := range bytes.SplitSeq(value, []byte{','}) {
		if equalFold(bytes.Trim(item, " \t"), lower) {
			return true
		}
	}
	return false
}

// equalFold reports whether b equals lower, ignoring ASCII case.
func equalFold(b []byte, lower string) bool {
	if len(b) != len(lower) {
		return false
	}
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			c |= 0x20
		}
		if c != lower[i] {
			return false
		}
	}
	return true
}
