package http1

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/bits"
	"strings"
)

// Values of head.state. They say what the byte at head.at belongs to. The scan never goes back, so a head may
// come in pieces of any size.
const (
	stateStart   = iota // before the message: one empty line may be skipped here
	stateMethod         // requests
	stateTarget         // requests
	stateVersion        // requests
	stateReason         // responses
	stateField          // at the start of a field line or of the empty line
	stateName
	stateValue
	stateEnd // head complete or refused: the next call starts a new message
)

// A field is one field line, as offsets in head.buf.
type field struct {
	name, nameEnd, value, valueEnd uint16
	id                             fieldID
	named                          bool // the field is not forwarded: Connection names it, or it was removed
	plain                          bool // the line is name, colon, one space, value, CRLF and may be copied as it is
}

// head is what requests and responses share: the fields and the state of the scan.
type head struct {
	buf    []byte // the input so far; the scan has read buf[:at]
	fields []field
	at     int // next byte to look at
	line   int // start of the line that is being scanned
	mark   int // start of the target or of the reason phrase; in a field line, the end of the name
	state  int

	refusedIn int // the state in which the message was refused

	response bool // the head is a response's, for which the rules differ a little; see addField

	seen      fieldSet         // the known fields that have occurred in this head
	lastIndex [fieldIDs]uint16 // for each ID in seen, the index in fields of the last field with that ID

	close, keepAlive, upgrade bool // whether the Connection field lists each of these options
}

// usualFields is the number of fields that a new head has room for.
const usualFields = 32

func (h *head) reset() {
	if h.fields == nil {
		h.fields = make([]field, 0, usualFields)
	}
	*h = head{fields: h.fields[:0]}
}

// refuse ends the scan after an error, and records the state for Explain.
func (h *head) refuse() { h.state, h.refusedIn = stateEnd, h.state }

// NumFields returns the number of field lines, including those that will not be forwarded.
func (h *head) NumFields() int { return len(h.fields) }

// Field returns the i-th field line: the name as it was written, the value without surrounding white space.
func (h *head) Field(i int) (name, value []byte) {
	f := &h.fields[i]
	return h.buf[f.name:f.nameEnd], h.buf[f.value:f.valueEnd]
}

// Get returns the value of the first field of that name, or nil; lower must be in lower case.
func (h *head) Get(lower string) []byte {
	for i := range h.fields {
		if name, value := h.Field(i); equalFold(name, lower) {
			return value
		}
	}
	return nil
}

// last returns the value of the last field with that ID, which must have been seen.
func (h *head) last(id fieldID) []byte {
	_, v := h.Field(int(h.lastIndex[id]))
	return v
}

// limits returns lim with defaults and bounds applied. If a limit was lowered since the last call, the scan may already
// be beyond it. Such a limit is raised to the position of the scan, so that the message is refused there.
func (h *head) limits(lim *Limits) Limits {
	l := lim.resolved()
	l.Head = max(l.Head, h.at)
	l.Line = max(l.Line, h.at-h.line-len("\r\n")) // startLine adds the CRLF again
	return l
}

// startLine returns h.buf, cut off where the request or status line would exceed its limit. full says that the buffer
// reaches this limit, so a line that has not ended within it is too long.
func (h *head) startLine(lim Limits) (line []byte, full bool) {
	most := min(h.line+lim.Line+len("\r\n"), lim.Head)
	n := min(len(h.buf), most)
	return h.buf[:n], n == most
}

// scanFields goes on reading field lines (RFC 9112, 5) from where it stopped, and reports whether the empty
// line was reached.
func (h *head) scanFields(lim Limits) (done bool, c code) {
	if done, c = h.fieldLines(h.buf, lim.Fields); !done && c == ok && len(h.buf) == lim.Head {
		c = largeHead
	}
	return done, c
}

func (h *head) fieldLines(b []byte, maxFields int) (done bool, c code) {
	for {
		switch h.state {
		case stateField:
			if h.at == len(b) {
				return false, ok
			}
			switch b[h.at] {
			case '\r', '\n':
				n, c := h.lineEnd(b, h.at)
				h.at += n
				return n > 0, c
			case ' ', '\t':
				return false, obsFold // RFC 9112, 5.2
			}
			if len(h.fields) >= maxFields {
				return false, manyFields
			}
			h.line, h.state = h.at, stateName

		case stateName:
			i := h.at
			for i < len(b) && class[b[i]]&isToken != 0 {
				i++
			}
			h.at = i
			if i == len(b) {
				return false, ok
			}
			if b[i] != ':' {
				return false, nameError(b[i])
			}
			if i == h.line {
				return false, emptyName
			}
			h.mark, h.at, h.state = i, i+1, stateValue

		case stateValue:
			h.at = skipText(b, h.at)
			n, c := h.lineEnd(b, h.at)
			if n == 0 {
				return false, c
			}
			if c := h.addField(b, h.at); c != ok {
				return false, c
			}
			if n == 1 {
				h.fields[len(h.fields)-1].plain = false
			}
			h.at, h.state = h.at+n, stateField
		}
	}
}

// lineEnd returns the length of the line terminator that must begin at b[i]. (0, ok) means that more bytes are needed.
func (h *head) lineEnd(b []byte, i int) (n int, c code) {
	if i+1 < len(b) && b[i] == '\r' && b[i+1] == '\n' {
		return 2, ok
	}
	return h.otherEnd(b, i)
}

// otherEnd is the slow path of lineEnd, for anything but CRLF. In responses, LF alone is accepted, since small apps and
// scripts send it (RFC 9112, 2.2).
func (h *head) otherEnd(b []byte, i int) (n int, c code) {
	switch {
	case i == len(b):
		return 0, ok
	case b[i] == '\n' && h.response:
		return 1, ok
	case b[i] == '\n':
		return 0, bareLF
	case b[i] != '\r':
		return 0, controlByte
	case i+1 == len(b):
		return 0, ok
	}
	return 0, bareCR
}

// nameError says why c cannot stand in a field's name (RFC 9112, 5.1).
func nameError(c byte) code {
	switch {
	case c == ' ' || c == '\t':
		return spaceBeforeColon
	case c == '\r':
		return bareCR
	case c == '\n':
		return bareLF
	case c < 0x20 || c == 0x7f:
		return controlByte
	}
	return badName
}

// addField records the field line b[h.line:stop] in h.fields. stop is the offset of the line's terminator. A request
// never passes on an alias of a known field, such as X_Forwarded_For or X.Real.IP, whoever has sent it.
func (h *head) addField(b []byte, stop int) code {
	id, alias := lookup(b[h.line:h.mark])
	unsent := false
	if alias {
		switch {
		case h.response:
		case id == fieldContentLength || id == fieldTransferEncoding:
			return lookalikeName // a proxy in front may have framed the request by it
		case id == fieldClientAddress:
			unsent = true // it stays readable, since the caller may expect the client's address under this very name
		default:
			return ok // leave it out, so that neither the backend nor the caller takes it for the real field
		}
		id = fieldOther
	}
	if id != fieldOther {
		if h.seen.has(id) && h.isSingleton(id) && !h.repeats(id, b[h.mark+1:stop]) {
			return twice(id)
		}
		h.seen |= 1 << id
		h.lastIndex[id] = uint16(len(h.fields))
	}
	start, end := h.mark+1, stop
	for start < end && (b[start] == ' ' || b[start] == '\t') {
		start++
	}
	for start < end && (b[end-1] == ' ' || b[end-1] == '\t') {
		end--
	}
	h.fields = append(h.fields, field{
		name: uint16(h.line), nameEnd: uint16(h.mark), value: uint16(start), valueEnd: uint16(end),
		id: id, named: unsent, plain: start == h.mark+2 && b[h.mark+1] == ' ' && end == stop,
	})
	return ok
}

// isSingleton reports whether the field may occur only once in this head.
func (h *head) isSingleton(id fieldID) bool {
	return singletons.has(id) || !h.response && requestSingletons.has(id)
}

// repeats reports whether the field is a second Content-Length of a response with the same value as the first (RFC
// 9112, 6.3, 5). Apps send that if they copy the header of another response into theirs. The case is rare, so the
// function is not inlined: it must not make addField slower.
//
//go:noinline
func (h *head) repeats(id fieldID, value []byte) bool {
	return h.response && id == fieldContentLength && bytes.Equal(trim(value), h.last(id))
}

func twice(id fieldID) code {
	switch id {
	case fieldHost:
		return hostTwice
	case fieldContentLength:
		return clTwice
	case fieldTransferEncoding:
		return teTwice
	}
	return otherExpect
}

// isConnAuth reports whether a challenge or credentials authenticate the whole connection, and not one request. NTLM
// does that, and Negotiate may (RFC 4559, 6). Such a connection must never serve another client.
func isConnAuth(v []byte) bool {
	for l := (list{v}); ; {
		item, more := l.next()
		if !more {
			return false
		}
		scheme, _, _ := bytes.Cut(item, []byte{' '})
		if equalFold(scheme, "negotiate") || equalFold(scheme, "ntlm") {
			return true
		}
	}
}

// MaxSetFields is the largest number of changes that NewEdit accepts.
const MaxSetFields = 64

// Fields are changes to the fields of a head. nil means none.
type Fields struct {
	names []string // the names of the fields to leave out, in lower case
	lines []byte   // the field lines to add, each with its CRLF
	fold  bool     // all punctuation in a name counts as "-"
}

// Edit lists the header fields to set, add and remove. NewEdit compiles it into Fields.
type Edit struct {
	Set, Add [][2]string // name and value; Set replaces lines of the same name
	Remove   []string
}

// NewFields returns Fields that set the listed names and values in a response, replacing fields of the same names. It
// fails if a field is invalid, or is one that this package writes itself.
func NewFields(list [][2]string) (*Fields, error) { return NewEdit(Edit{Set: list}, false) }

// NewEdit makes Fields for requests or for responses. In requests, all punctuation in a name counts as "-": see fold.
func NewEdit(e Edit, requests bool) (*Fields, error) {
	n := len(e.Set) + len(e.Add) + len(e.Remove)
	if n == 0 {
		return nil, nil
	}
	if n > MaxSetFields {
		return nil, fmt.Errorf("%d fields: want at most %d", n, MaxSetFields)
	}
	own := hopByHop | 1<<fieldContentLength | 1<<fieldDate
	if requests {
		own = hopByHop | rewritten
	}
	f := &Fields{fold: requests}
	for _, nv := range e.Set {
		if err := checkField(nv[0], nv[1], own); err != nil {
			return nil, err
		}
		f.names = append(f.names, strings.ToLower(nv[0]))
		f.lines = appendLine(f.lines, nv)
	}
	for _, nv := range e.Add {
		if err := checkField(nv[0], nv[1], own); err != nil {
			return nil, err
		}
		f.lines = appendLine(f.lines, nv)
	}
	for _, name := range e.Remove {
		if err := checkField(name, "", own); err != nil {
			return nil, err
		}
		f.names = append(f.names, strings.ToLower(name))
	}
	return f, nil
}

func appendLine(dst []byte, nv [2]string) []byte { return append(dst, nv[0]+": "+nv[1]+"\r\n"...) }

func checkField(name, value string, own fieldSet) error {
	for i := range len(name) {
		if class[name[i]]&isToken == 0 {
			return fmt.Errorf("%q is not a valid header name", name)
		}
	}
	if name == "" {
		return fmt.Errorf("a header field without a name")
	}
	if own.has(idOf(name)) {
		return fmt.Errorf("the header %s cannot be changed: the proxy sets it", name)
	}
	for i := range len(value) {
		if c := value[i]; c < ' ' && c != '\t' || c == 0x7f {
			return fmt.Errorf("the value of %s holds a control character", name)
		}
	}
	if value != strings.Trim(value, " \t") {
		return fmt.Errorf("the value of %s begins or ends with white space", name)
	}
	return nil
}

func idOf(name string) fieldID {
	id, _ := lookup([]byte(name))
	return id
}

// replaces marks the fields of a head that f removes or sets, so that they are left out.
func (f *Fields) replaces(h *head) {
	if f == nil || len(f.names) == 0 {
		return
	}
	for i := range h.fields {
		name, _ := h.Field(i)
		for _, own := range f.names {
			if len(own) == len(name) && (equalFold(name, own) || f.fold && sameFold(name, own)) {
				h.fields[i].named = true
			}
		}
	}
}

// sameFold reports whether two names of one length are the same. Case does not matter, and all punctuation counts as "-".
func sameFold(name []byte, other string) bool {
	for i, c := range name {
		if fold[c] != fold[other[i]] {
			return false
		}
	}
	return true
}

// Len returns how many bytes Append appends.
func (f *Fields) Len() int {
	if f == nil {
		return 0
	}
	return len(f.lines)
}

// Append appends the lines of f.
func (f *Fields) Append(dst []byte) []byte {
	if f == nil {
		return dst
	}
	return append(dst, f.lines...)
}

// A fieldID stands for a field that means something to this package; all others are fieldOther.
type fieldID uint8

const (
	fieldOther fieldID = iota
	fieldHost
	fieldContentLength
	fieldTransferEncoding
	fieldConnection
	fieldKeepAlive
	fieldProxyConnection
	fieldTE
	fieldTrailer
	fieldUpgrade
	fieldHTTP2Settings
	fieldProxy
	fieldExpect
	fieldDate
	fieldForwarded
	fieldForwardedFor
	fieldForwardedPort
	fieldForwardedProto
	fieldForwardedRest // any other X-Forwarded-*
	fieldClientAddress // any of clientAddressNames
	fieldAuthorization
	fieldIDs
)

var fieldNames = [fieldIDs]string{
	fieldHost:             "host",
	fieldContentLength:    "content-length",
	fieldTransferEncoding: "transfer-encoding",
	fieldConnection:       "connection",
	fieldKeepAlive:        "keep-alive",
	fieldProxyConnection:  "proxy-connection",
	fieldTE:               "te",
	fieldTrailer:          "trailer",
	fieldUpgrade:          "upgrade",
	fieldHTTP2Settings:    "http2-settings",
	fieldProxy:            "proxy",
	fieldExpect:           "expect",
	fieldDate:             "date",
	fieldForwarded:        "forwarded",
	fieldForwardedFor:     "x-forwarded-for",
	fieldForwardedPort:    "x-forwarded-port",
	fieldForwardedProto:   "x-forwarded-proto",
	fieldAuthorization:    "authorization",
}

const forwardedPrefix = "x-forwarded-"

// clientAddressNames are the other fields in which proxies and CDNs name the client. Common middleware believes them
// before X-Forwarded-For.
var clientAddressNames = []string{
	"x-real-ip", "true-client-ip", "x-true-client-ip", "x-client-ip", "client-ip", "x-cluster-client-ip",
	"x-forwarded", "forwarded-for", "x-original-forwarded-for", "x-originating-ip", "x-remote-ip", "x-remote-addr",
	"proxy-client-ip", "wl-proxy-client-ip", "x-proxyuser-ip", "x-envoy-external-address",
	"cf-connecting-ip", "cf-connecting-ipv6", "cf-pseudo-ipv4", "cloudfront-viewer-address", "fastly-client-ip", "fly-client-ip",
	"do-connecting-ip", "x-appengine-user-ip", "x-appengine-remote-addr", "x-azure-clientip", "x-azure-socketip",
}

// NamesClientAddress reports whether name is a field in which proxies name the client, such as X-Real-IP (see
// clientAddressNames). [AppendRequest] sends such fields on only for a trusted proxy.
func NamesClientAddress(name []byte) bool {
	id, _ := lookup(name)
	return id == fieldClientAddress
}

// A fieldSet is a set of fieldIDs.
type fieldSet uint32

func (s fieldSet) has(id fieldID) bool { return s>>id&1 != 0 }

const (
	// hopByHop are never sent on (RFC 9110, 7.6.1 and 7.8). Transfer-Encoding is one of them because we write
	// our own framing, Trailer and TE because trailers may be dropped.
	hopByHop fieldSet = 1<<fieldConnection | 1<<fieldKeepAlive | 1<<fieldProxyConnection | 1<<fieldTE | 1<<fieldTrailer |
		1<<fieldTransferEncoding | 1<<fieldUpgrade | 1<<fieldHTTP2Settings

	// rewritten are request fields that are never copied from the client. AppendRequest writes Host, Content-Length and
	// Expect itself. Proxy is dropped because CGI-like backends would take it for their HTTP_PROXY setting
	// (CVE-2016-5385 and others).
	rewritten fieldSet = 1<<fieldHost | 1<<fieldContentLength | 1<<fieldExpect | 1<<fieldProxy

	// forwarded are fields that an untrusted client must not send about itself.
	forwarded fieldSet = 1<<fieldForwarded | 1<<fieldForwardedFor | 1<<fieldForwardedPort | 1<<fieldForwardedProto |
		1<<fieldForwardedRest | 1<<fieldClientAddress

	// singletons may occur in one line only. In requests, the same holds for requestSingletons.
	singletons        fieldSet = 1<<fieldContentLength | 1<<fieldTransferEncoding
	requestSingletons fieldSet = 1<<fieldHost | 1<<fieldExpect

	// unremovable are fields that cannot be removed by naming them in Connection. They frame or route a message, or
	// carry what a proxy says about the client.
	unremovable = forwarded | 1<<fieldHost | 1<<fieldContentLength | 1<<fieldTransferEncoding
)

type knownName struct {
	lower string
	id    fieldID
}

// knownNames indexes the known names by their length and by the low five bits of their first letter, which are the same
// in upper and lower case. So most fields need no comparison at all.
var knownNames = func() (t [26][32][]knownName) {
	add := func(name string, id fieldID) {
		list := &t[len(name)][name[0]%32]
		*list = append(*list, knownName{name, id})
	}
	for id, name := range fieldNames {
		if name != "" {
			add(name, fieldID(id))
		}
	}
	for _, name := range clientAddressNames {
		add(name, fieldClientAddress)
	}
	return t
}()

// lookup finds a field's ID. alias says that the name has other punctuation in place of "-": a backend that sees fields
// as CGI variables would take it for the real one.
func lookup(name []byte) (id fieldID, alias bool) {
	if 0 < len(name) && len(name) < len(knownNames) {
		for _, known := range knownNames[len(name)][name[0]%32] {
			if isLookalike(name, known.lower) {
				id = known.id
				break
			}
		}
	}
	if id == fieldOther && len(name) > len(forwardedPrefix) && fold[name[0]] == forwardedPrefix[0] && isLookalike(name[:len(forwardedPrefix)], forwardedPrefix) {
		id = fieldForwardedRest
	}
	return id, id != fieldOther && hasOtherPunctuation(name)
}

func hasOtherPunctuation(name []byte) bool {
	for _, c := range name {
		if class[c]&isOtherPunctuation != 0 {
			return true
		}
	}
	return false
}

// Character classes. The table class holds, for each byte, the bits of the classes to which it belongs.
const (
	isToken  = 1 << iota // tchar (RFC 9110, 5.6.2)
	isTarget             // allowed in a request target: visible ASCII except "#"
	isHost               // allowed in a host name or IPv4 address: letters, digits, "-", "." and "_"
	isHex
	isDigit
	isOtherPunctuation
)

// otherPunctuation is what a token may have besides letters, digits and "-".
const otherPunctuation = "!#$%&'*+.^_`|~"

var class = func() (t [256]uint8) {
	for c := 0x21; c < 0x7f; c++ {
		t[c] = isTarget
	}
	t['#'] = 0
	set := func(s string, bit uint8) {
		for i := range len(s) {
			t[s[i]] |= bit
		}
	}
	set("0123456789", isToken|isHost|isHex|isDigit)
	set("abcdefABCDEF", isHex)
	set("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", isToken|isHost)
	set(otherPunctuation, isToken|isOtherPunctuation)
	set("-", isToken)
	set("-._", isHost)
	return t
}()

// fold maps upper to lower case, and all punctuation to "-", so that names which an app cannot tell apart compare equal.
// CGI and WSGI turn both X-Y and X_Y into HTTP_X_Y. PHP does the same to X.Y, and some servers to any punctuation.
var fold = func() (t [256]byte) {
	for c := range t {
		t[c] = byte(c)
	}
	for c := 'A'; c <= 'Z'; c++ {
		t[c] = byte(c - 'A' + 'a')
	}
	for _, c := range otherPunctuation {
		t[c] = '-'
	}
	return t
}()

// isLookalike reports whether b equals the string lower, ignoring case and reading all punctuation as "-". Both must
// have the same length.
func isLookalike(b []byte, lower string) bool {
	for i, c := range b {
		if fold[c] != lower[i] {
			return false
		}
	}
	return true
}

// equalFold reports whether the token b equals the string lower, ignoring ASCII case.
func equalFold(b []byte, lower string) bool {
	if len(b) != len(lower) {
		return false
	}
	for i, c := range b {
		if lowerCase(c) != lower[i] {
			return false
		}
	}
	return true
}

func lowerCase(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}

// tokenOnly reports whether b, which is not empty, is a token.
func tokenOnly(b []byte) bool {
	for _, c := range b {
		if class[c]&isToken == 0 {
			return false
		}
	}
	return true
}

// skipText returns the index of the first byte at or after i that is not allowed in a field value (RFC 9110, 5.5), or
// len(b). Only control bytes other than HTAB are not allowed. For speed, it tests eight bytes at a time.
func skipText(b []byte, i int) int {
	const ones, tops = 0x0101010101010101, 0x8080808080808080
	for i+8 <= len(b) {
		x := binary.LittleEndian.Uint64(b[i:])
		y := x ^ ones*0x7f // zero where DEL is
		// A top bit is set for each byte < 0x20 of x and < 0x01 of y. A borrow in the subtraction can set a bit
		// wrongly, but only above the first real match, so the lowest set bit is always right.
		m := ((x-ones*0x20)&^x | (y-ones)&^y) & tops
		if m == 0 {
			i += 8
			continue
		}
		i += bits.TrailingZeros64(m) >> 3
		if b[i] != '\t' {
			return i
		}
		i++
	}
	for i < len(b) && (b[i] >= 0x20 && b[i] != 0x7f || b[i] == '\t') {
		i++
	}
	return i
}

// trim removes optional white space (SP and HTAB) from both ends.
func trim(b []byte) []byte {
	for len(b) > 0 && (b[0] == ' ' || b[0] == '\t') {
		b = b[1:]
	}
	for len(b) > 0 && (b[len(b)-1] == ' ' || b[len(b)-1] == '\t') {
		b = b[:len(b)-1]
	}
	return b
}

// parseDigits parses a decimal number below 2^63. ok is false unless b consists of 1 to 19 digits and is in range.
func parseDigits(b []byte) (n int64, ok bool) {
	if len(b) == 0 || len(b) > 19 {
		return 0, false
	}
	var u uint64 // 19 digits cannot overflow it
	for _, c := range b {
		if class[c]&isDigit == 0 {
			return 0, false
		}
		u = u*10 + uint64(c-'0')
	}
	return int64(u), u <= 1<<63-1
}
