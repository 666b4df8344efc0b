package http1

// flaws describes each cause of refusal for an operator. The texts are worded to follow "the message has".
var flaws = [codes]string{
	emptyLine:          "more than one empty line before its head",
	badMethod:          "no valid method, so it may not be HTTP at all",
	longMethod:         "a method that is too long",
	badTarget:          `a space, "#" or a control character in its target`,
	badTargetForm:      "a target that is neither a path nor a valid HTTP URL",
	badTargetEscape:    "%00 in its path",
	badTargetBackslash: "a backslash in its path",
	connectMethod:      "the method CONNECT",
	badVersion:         "no valid version and line end behind its target, as when that has a space",
	otherVersion:       "a version of HTTP that is not supported",
	longLine:           "a first line that is too long",
	largeHead:          "a head that is too large",
	manyFields:         "too many headers",
	bareCR:             "a carriage return without a line feed",
	bareLF:             "a line feed without a carriage return",
	controlByte:        "a control character",
	obsFold:            "a folded line",
	spaceBeforeColon:   "white space in or behind a header's name",
	badName:            "a header name with a forbidden character",
	emptyName:          "a header without a name",
	lookalikeName:      "a name that apps would take for Content-Length or Transfer-Encoding",
	hostMissing:        "no Host",
	hostTwice:          "more than one Host",
	badHost:            "an invalid Host",
	clAndTE:            "both Content-Length and Transfer-Encoding",
	clTwice:            "more than one Content-Length",
	badCL:              "an invalid Content-Length",
	teTwice:            "more than one Transfer-Encoding",
	badTE:              "an invalid Transfer-Encoding",
	otherTE:            "a Transfer-Encoding other than chunked",
	teIn10:             "a Transfer-Encoding in HTTP/1.0",
	badConnection:      "an invalid Connection",
	manyOptions:        "too many names in Connection",
	otherExpect:        "an Expect other than a single 100-continue",
	largeBody:          "a body that is too large",
	badStatusLine:      "no valid status line, so it may not be HTTP at all",
	speaksTLS:          "the first byte of TLS, so the port seems to expect TLS",
	speaksHTTP2:        "the first byte of HTTP/2, so the port seems to expect HTTP/2",
	badStatus:          "a status below 100",
	switching:          "status 101 without an Upgrade that was asked for, in HTTP/1.1 and with Connection: upgrade",
	badChunkSize:       "an invalid chunk size",
	chunkOverflow:      "a chunk size that is too large",
	badChunkExt:        "an invalid chunk extension",
	longChunkExt:       "chunk extensions that are too long",
	badChunkEnd:        "a chunk that does not end where its size says",
	badTrailer:         "an invalid trailer",
	longTrailer:        "more than 8 KiB of trailers",
	truncated:          "a body that ends too early",
}

// limitKeys names the configuration key of the limit that a message has exceeded.
var limitKeys = [codes]string{
	longLine:   "max_header_bytes",
	largeHead:  "max_header_bytes",
	manyFields: "max_header_fields",
	largeBody:  "max_body_bytes",
}

// Flaw says in plain words what is wrong with the message, as in "more than one Host".
func (e *Error) Flaw() string {
	if key := limitKeys[e.code]; key != "" {
		return flaws[e.code] + " for " + key
	}
	return flaws[e.code]
}

// maxShownName is the most bytes of a header's name that Explain shows.
const maxShownName = 64

// Explain is like Flaw, but adds the name of the header at fault. The text never contains a header's value. Call it
// right after Parse has returned e, while the parsed buffer is still valid.
func (h *head) Explain(e *Error) string {
	where, name := " in the header ", []byte(nil)
	switch inValue := h.refusedIn == stateValue; e.code {
	case bareCR, bareLF, controlByte, lookalikeName, spaceBeforeColon, badName, emptyName, obsFold:
		switch {
		case inValue:
			name = h.buf[h.line:h.mark]
		case h.refusedIn == stateName && (e.code == bareCR || e.code == bareLF):
			return "a line without a colon" + h.after()
		case e.code != obsFold || len(h.fields) == 0: // show no name from this line: it may be the rest of a value
			return e.Flaw() + h.after()
		default:
			name, _ = h.Field(len(h.fields) - 1)
		}
	case largeHead:
		where, name = "; its largest header is ", h.largestField()
	}
	if len(name) == 0 {
		return e.Flaw()
	}
	return e.Flaw() + where + shown(name)
}

// after says which header precedes the line at fault.
func (h *head) after() string {
	if len(h.fields) == 0 {
		return ""
	}
	name, _ := h.Field(len(h.fields) - 1)
	return " after the header " + shown(name)
}

// largestField returns the name of the longest field line so far. It returns nil if the scan has stopped at a line that
// needs repair, and so has not seen the others.
func (h *head) largestField() (name []byte) {
	if h.at < len(h.buf)-len("\r") {
		return nil
	}
	longest := 0
	if h.refusedIn == stateValue {
		name, longest = h.buf[h.line:h.mark], h.at-h.line
	}
	for i, f := range h.fields {
		if size := int(f.valueEnd - f.name); size > longest {
			name, _ = h.Field(i)
			longest = size
		}
	}
	return name
}

func shown(name []byte) string { return string(name[:min(len(name), maxShownName)]) }
