package http1

import "bytes"

// The strict parser refuses some response heads that are untidy but unambiguous. Such a head is copied in clean form,
// and the strict parser then reads the copy. So repairs cost nothing for a clean head, and whatever is forwarded has
// passed the strict parser.
//
// These are repaired:
//   - empty lines before the status line, other white space in it, and versions other than 1.0 and 1.1;
//   - folded lines (RFC 9112, 5.2) and white space before a colon (5.1);
//   - control characters other than CR, LF and NUL, which become spaces (RFC 9110, 5.5).
//
// A field that frames the message or controls the connection is never repaired.
const unrepaired fieldSet = 1<<fieldContentLength | 1<<fieldTransferEncoding | 1<<fieldConnection | 1<<fieldUpgrade

// repairable reports whether a repair may remove this cause of refusal.
func (c code) repairable() bool {
	return c == badStatusLine || c == otherVersion || c == obsFold || c == spaceBeforeColon || c == controlByte
}

// repairer finds the end of a head that needs repair. It never looks at a byte twice.
type repairer struct {
	active bool
	start  int // offset of the status line
	at     int // next byte to look at
}

// headLength returns the length of the head at the start of b, or 0 if it is incomplete. If b does not begin with
// "HTTP/", it fails without waiting for more bytes, since another protocol may never send the empty line that ends a
// head.
func (p *repairer) headLength(b []byte) (int, code) {
	const protocol = "HTTP/"
	for ; p.at < len(b); p.at++ {
		switch c, i := b[p.at], p.at-p.start; {
		case i == 0 && (c == '\r' || c == '\n'):
			p.start++
		case i < len(protocol):
			if c != protocol[i] {
				return 0, notHTTP(b)
			}
		case c == '\n' && (b[p.at-1] == '\n' || b[p.at-1] == '\r' && b[p.at-2] == '\n'):
			return p.at + 1, ok
		}
	}
	return 0, ok
}

// notHTTP guesses the protocol from the first byte, which is not that of a status line.
func notHTTP(b []byte) code {
	const tlsAlert, tlsHandshake, smallHTTP2Frame = 0x15, 0x16, 0x00
	switch b[0] {
	case tlsAlert, tlsHandshake:
		return speaksTLS
	case smallHTTP2Frame:
		return speaksHTTP2
	}
	return badStatusLine
}

// appendRepaired appends a whole head in clean form. What it cannot repair stays as it is, for the parser to refuse.
func appendRepaired(dst, head []byte) []byte {
	first, rest, _ := bytes.Cut(head, []byte("\n"))
	dst = appendRepairedStatus(dst, bytes.TrimSuffix(first, []byte("\r")))
	mayContinue := false
	for line := range bytes.Lines(rest) {
		line = bytes.TrimSuffix(line[:len(line)-1], []byte("\r"))
		if mayContinue && len(line) > 0 && isBlank(line[0]) {
			dst = AppendText(append(trimEnd(dst), ' '), trim(line))
			continue
		}
		dst = append(dst, "\r\n"...)
		name, value, hasColon := bytes.Cut(line, []byte(":"))
		name = trimEnd(name)
		id, _ := lookup(name)
		if mayContinue = hasColon && !unrepaired.has(id); mayContinue {
			dst = AppendText(append(append(dst, name...), ':'), value)
		} else {
			dst = append(dst, line...)
		}
	}
	return append(dst, "\r\n"...)
}

// appendRepairedStatus appends a status line in clean form, without CRLF. An unknown version becomes 1.0, so that the
// connection is reused only if the backend sends Connection: keep-alive.
func appendRepairedStatus(dst, line []byte) []byte {
	version, rest := cutWord(line)
	status, reason := cutWord(rest)
	switch {
	case string(version) == "HTTP/1.1":
		dst = append(dst, version...)
	case isVersion(version[len("HTTP/"):]):
		dst = append(dst, "HTTP/1.0"...)
	default:
		return append(dst, line...)
	}
	dst = append(append(dst, ' '), status...)
	return AppendText(append(dst, ' '), reason)
}

// isVersion accepts "2" as well as "2.0". Scripts send both if they copy the status line of another response.
func isVersion(v []byte) bool {
	isNumber := func(c byte) bool { return class[c]&isDigit != 0 }
	return len(v) == 1 && isNumber(v[0]) || len(v) == 3 && isNumber(v[0]) && v[1] == '.' && isNumber(v[2])
}

// cutWord cuts b at its first white space.
func cutWord(b []byte) (word, rest []byte) {
	if i := bytes.IndexAny(b, " \t"); i >= 0 {
		return b[:i], trim(b[i:])
	}
	return b, nil
}

// AppendText appends text with its control characters replaced by spaces. Tabs stay. CR, LF and NUL stay too, so that
// the message is still refused.
func AppendText(dst, text []byte) []byte {
	for _, c := range text {
		dst = append(dst, cleanByte(c))
	}
	return dst
}

// cleanByte returns a space if c is a control character other than tab, CR, LF and NUL. Otherwise it returns c.
func cleanByte(c byte) byte {
	if c == 0x7f || c < ' ' && c != 0 && c != '\t' && c != '\r' && c != '\n' {
		return ' '
	}
	return c
}

func isBlank(c byte) bool { return c == ' ' || c == '\t' }

func trimEnd(b []byte) []byte { return bytes.TrimRight(b, " \t") }
